"""The event history: its events, and the sentences in which people read them."""
