"""`time_budget`: a race of trials. `scheduling` decides, and the modules beside it carry that out."""
