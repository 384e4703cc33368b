"""This package has one file for each command.

A file holds the click command, its checks, and `render`, which turns the result into output. The folders are the sections
of `pgctl --help`. The commands of a feature are in that feature's package.
"""
