"""This package has the conditions of the rules. Each is a yes-or-no question about a view, with a sentence per answer."""
