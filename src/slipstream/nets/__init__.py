"""Networks: torsos, recurrent cores, heads, and their acting and learning paths."""
