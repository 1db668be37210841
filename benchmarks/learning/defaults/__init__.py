"""The derived configuration on environments without a preset."""
