"""`Agent`: training on a program that owns its loop and asks for actions."""
