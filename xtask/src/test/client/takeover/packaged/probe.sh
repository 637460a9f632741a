#!/bin/sh
# A guest's user data. From each boot on, it reports its disks and the addresses that answer on its console.
cat > /var/probe << 'END'
exec > /dev/console 2>&1
echo boot >> /var/boots
if [ -e /dev/vdd ]; then
    until mountpoint -q /mnt; do sleep 2; done
    echo boot >> /mnt/boots
    [ "$(wc -l < /var/boots)" = 1 ] && head -c 8 /dev/urandom | dd of=/dev/vdd conv=fsync
    disks="$(wc -l < /mnt/boots) $(head -c 8 /dev/vdd | cksum) $(blkid -o value -s UUID /dev/vdb /dev/vdc | xargs)"
    identity="$(cat /etc/machine-id) $(ls /var/lib/cloud/instances) $(ls /sys/class/net | xargs)"
fi
sync
round=0
while sleep 4; do
    round=$((round + 1))
    reached=$(
        for target in TARGETS; do
            (ping -c 1 -W 3 -s "${target#*/}" "${target%/*}" > /dev/null 2>&1 && echo "$target") &
        done
        wait
    )
    echo PROBE "$(wc -l < /var/boots)" $round '|' $reached '|' $disks $identity $(cat /sys/class/net/e*/address) '|'
done
END
if [ -d /run/systemd/system ]; then
    printf '[Service]\nExecStart=/bin/sh /var/probe\n[Install]\nWantedBy=multi-user.target\n' > /etc/systemd/system/probe.service
    systemctl enable --now probe
else
    echo '::respawn:/bin/sh /var/probe' >> /etc/inittab
    kill -HUP 1
fi
