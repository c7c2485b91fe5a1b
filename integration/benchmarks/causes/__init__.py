"""Planted incidents in the logs of real programs, and the causes that a comparison names."""
