"""The input and output of commands: formats, tables, messages, questions and times."""
