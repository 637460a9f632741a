#!/bin/sh
# The plugin copies its server to /dev/shm, and starts it with `screen -d -m`.
sed -i '1a mkdir -p -m 1777 /dev/shm' /lib/tiny/sshd
cat > /usr/bin/screen <<'END'
#!/bin/sh
shift 2
setsid "$@" < /dev/null > /dev/null 2>&1 &
END
chmod 755 /usr/bin/screen
poweroff
