"""These commands help with what surrounds a cluster: a demo, a load balancer, and the shell's completion."""
