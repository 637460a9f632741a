# A bootable ISO image with the smallest installer: started from the CD-ROM, it copies itself to the first disk and resets
# the machine. It reports on the serial port which of the two it was started from.
    .set SECTOR, 2048
    .set CATALOG, 19
    .set PROGRAM, 20
    .set SECTORS, 21
    .set LOADED, 0x7c00
    .set FIRST_DISK, 0x80

# The primary volume descriptor, without a file system.
    .org 16 * SECTOR
    .ascii "\1CD001\1"
    .org 16 * SECTOR + 80
    .long SECTORS
    .byte 0, 0, 0, SECTORS

# The El Torito boot record, and the end of the descriptors.
    .org 17 * SECTOR
    .ascii "\0CD001\1EL TORITO SPECIFICATION"
    .org 17 * SECTOR + 71
    .long CATALOG
    .org 18 * SECTOR
    .ascii "\377CD001\1"

# The boot catalog: a validation entry whose words add up to zero, and a bootable entry without emulation.
    .org CATALOG * SECTOR
    .word 1
    .org CATALOG * SECTOR + 28
    .word 0x55aa, 0xaa55
    .byte 0x88, 0
    .word 0, 0, 4
    .long PROGRAM

    .org PROGRAM * SECTOR
    .code16
program:
    xor %ax, %ax
    mov %ax, %ds
    mov %ax, %es
    mov %ax, %ss
    mov $LOADED, %sp
    cld
    # The firmware passes the boot drive in %dl.
    mov $from_disk - program + LOADED, %si
    cmp $FIRST_DISK, %dl
    je report_and_halt
    # Writes one sector to the start of the disk.
    mov $0x0301, %ax
    mov $LOADED, %bx
    mov $0x0001, %cx
    mov $FIRST_DISK, %dx
    int $0x13
    mov $failed - program + LOADED, %si
    jc report_and_halt
    mov $installed - program + LOADED, %si
    call report
    mov $0xcf9, %dx
    mov $6, %al
    out %al, %dx
    jmp halt
report_and_halt:
    call report
halt:
    hlt
    jmp halt

# Prints the string at %si.
report:
    mov $0x3fd, %dx
    in %dx, %al
    # Whether the transmitter is empty.
    test $0x40, %al
    jz report
    lodsb
    test %al, %al
    jz done
    mov $0x3f8, %dx
    out %al, %dx
    jmp report
done:
    ret

installed:
    .asciz "report: installed from the CD-ROM\r\n"
failed:
    .asciz "report: cannot write to the disk\r\n"
from_disk:
    .asciz "report: started from the disk\r\n"
    .org PROGRAM * SECTOR + 510
    .word 0xaa55
    .org SECTORS * SECTOR
