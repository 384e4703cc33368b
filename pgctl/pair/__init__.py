"""A standby cluster at a second site: two clusters that know each other, and of which one at a time accepts writes."""
