"""The automatic decisions as named records. Each kind of learner lists those that it takes, in their order."""
