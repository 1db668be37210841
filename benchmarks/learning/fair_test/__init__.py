"""Awkward environments and controllers, an oracle for their returns, and what verdicts say of them."""
