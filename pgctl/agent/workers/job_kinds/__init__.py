"""This package carries out each kind of job, in the thread of `workers.jobs`. `table` names the function for each."""
