"""Each part deletes resources in a new cell with one real node."""
