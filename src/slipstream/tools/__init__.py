"""What works on runs from outside: reports, comparisons, searches, servers. Only the command line imports these."""
