"""Plans the steps by which a host becomes a member, and finds what forbids them. Pure."""
