"""The command line: each file parses the options of a command, calls the library and prints the result."""
