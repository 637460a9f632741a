# Usage: sh secure_boot.sh TINY DIRECTORY
# Writes signed.qcow2 and unsigned.qcow2 to DIRECTORY: the image tiny with Debian's shim and GRUB. The kernel of the second
# one has no signature.
set -eu
cd "$2"
# `cargo xtask prepare long migration` unpacks them.
loaders=$(dirname "$1")/boot-loaders
qemu-img convert -f qcow2 -O raw "$1" disk
boot=disk@@1M
options=$(mtype -i $boot ::/syslinux.cfg | sed -n 's/^ *APPEND //p')
# GRUB's own message about a rejected kernel differs between versions.
cat > grub.cfg <<END
if linux /vmlinuz $options; then
    initrd /initrd.gz
    boot
fi
echo the kernel was rejected
sleep 3600
END
mmd -i $boot ::/EFI ::/EFI/BOOT ::/EFI/debian
mcopy -i $boot "$loaders"/usr/lib/shim/shimx64.efi.signed ::/EFI/BOOT/BOOTX64.EFI
mcopy -i $boot "$loaders"/usr/lib/grub/x86_64-efi-signed/grubx64.efi.signed ::/EFI/BOOT/grubx64.efi
mcopy -i $boot grub.cfg ::/EFI/debian/grub.cfg
qemu-img convert -f raw -O qcow2 disk signed.qcow2

# Clears the certificate table's entry, 168 bytes after the start of the PE header.
mcopy -i $boot ::/vmlinuz vmlinuz
header=$(od -An -tu4 -j60 -N4 vmlinuz)
dd if=/dev/zero of=vmlinuz bs=1 seek=$((header + 168)) count=8 conv=notrunc status=none
mcopy -o -i $boot vmlinuz ::/vmlinuz
qemu-img convert -f raw -O qcow2 disk unsigned.qcow2
rm disk vmlinuz grub.cfg
