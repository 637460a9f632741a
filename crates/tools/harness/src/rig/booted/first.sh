# The first process of a host, until systemd takes its place: `first.sh ROOT DIR`, in new namespaces of every kind.
# The host's writes go to DIR/upper, an overlay on the shared root file system ROOT.
set -eu
root=$1 dir=$2

mount --make-rprivate /
mount -t overlay overlay -o "lowerdir=$root,upperdir=$dir/upper,workdir=$dir/work" "$dir/root"
cd "$dir/root"
# The overlay writes as root for all users, who could then fill the reserved blocks of a host's own file system.
if mountpoint -q "$dir"; then
  [ -d "$dir/upper/var" ] || cp -a "$root/var" "$dir/upper"
  mount --bind "$dir/upper/var" var
fi

mount -t proc proc proc
# The kernel is shared, so a host may set only its network's parameters.
mount --bind proc/sys proc/sys
mount -o remount,bind,ro proc/sys
mount --bind proc/sys/net proc/sys/net
mount -o remount,bind,rw proc/sys/net
mount -t sysfs sysfs sys
mount -t cgroup2 cgroup2 sys/fs/cgroup

mount -t tmpfs -o mode=755 tmpfs dev
mkdir dev/net dev/pts dev/shm
mount -t devpts -o newinstance,ptmxmode=666,mode=620,gid=5 devpts dev/pts
while read -r path major minor; do
  mknod -m 666 "dev/$path" c "$major" "$minor"
done <<END
null 1 3
zero 1 5
full 1 7
random 1 8
urandom 1 9
tty 5 0
net/tun 10 200
END
for disk in $(cat "$dir/disks" 2> /dev/null); do
  IFS=: read -r major minor < "sys/block/$disk/dev"
  mknod -m 660 "dev/$disk" b "$major" "$minor"
done
ln -s pts/ptmx dev/ptmx
ln -s /proc/self/fd dev/fd
for number in 0:stdin 1:stdout 2:stderr; do
  ln -s "fd/${number%:*}" "dev/${number#*:}"
done

mount -t tmpfs -o mode=755 tmpfs run
# Unique for each boot.
cat /proc/sys/kernel/random/uuid > run/boot-id
mount --bind run/boot-id proc/sys/kernel/random/boot_id

pivot_root . .
umount -l .
cd /
# systemd skips this in a container, but unit credentials need it.
mount --make-rshared /
exec env -i container=rig LANG=C.UTF-8 PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin \
  /lib/systemd/systemd --log-target=journal --show-status=no < /dev/null > /dev/null 2>&1
