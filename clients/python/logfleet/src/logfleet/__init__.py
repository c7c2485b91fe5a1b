from tailwater import *  # noqa: D104, F403
