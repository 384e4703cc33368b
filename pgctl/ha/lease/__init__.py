"""This package decides for how long a lease lets a leader accept writes, and keeps the other members from taking over."""
