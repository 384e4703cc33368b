"""What members, a partner cluster and the servers of the DCS answer when they are asked."""
