"""A takeover from Debian's own OpenStack, whose guests run under libvirt and have a real network."""
