"""Each part builds a project in the one source cloud, and imports it into a new cell."""
