"""Matches: where agents compete, a policy is measured by games against fixed opponents."""
