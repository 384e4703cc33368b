"""This package decides for how long a leader may accept writes: by its lease in the DCS, or in failsafe mode."""
