"""The kinds of policy: a network, a small policy, a feedback law, and a controller that any of them corrects."""
