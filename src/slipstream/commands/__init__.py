"""The command line: one file or folder for each command. No command imports another."""
