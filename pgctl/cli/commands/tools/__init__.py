"""Commands for what surrounds a cluster: a demo, a load balancer, the shell."""
