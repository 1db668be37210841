"""Tables in observations: where they are, the evidence of random play, and spaces with other numbers of rows."""
