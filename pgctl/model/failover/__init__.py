"""Who may become the primary or a synchronous standby, who goes first, and what a change of leader may cost."""
