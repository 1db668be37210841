"""Learners whose gradients are of fresh rollouts: A3C, PPO, IMPALA, APPO and n-step Q-learning."""
