# random-io r|w SEED <> FILE: reads or writes 1,024 random blocks of 4 KiB in the first 128 MiB of its standard input,
# with direct I/O. Busybox has no applet for that. The first character of SEED varies the sequence between processes.
#
# A complete ELF file without libc, stored as rootfs/lib/tiny/random-io so that building the image needs no compiler:
#   gcc -c random-io.S && objcopy -O binary -j .text random-io.o random-io

        .set BASE, 0x400000
        .set BUFFER, BASE + 4096
        .text
elf:    .byte 0x7f, 'E', 'L', 'F', 2, 1, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0
        .short 2, 62                            # an executable for x86-64
        .long 1
        .quad BASE + start - elf, segment - elf, 0
        .long 0
        .short 64, 56, 1, 0, 0, 0
segment:
        .long 1, 7                              # loaded; readable, writable and executable
        .quad 0, BASE, BASE, end - elf, 8192, 4096

start:  cmpq $3, (%rsp)
        jne fail
        mov 16(%rsp), %rax
        xor %r12d, %r12d
        cmpb $'w', (%rax)
        sete %r12b
        add $17, %r12d                          # pread64 or pwrite64
        rdtsc
        mov 24(%rsp), %rcx
        movzbl (%rcx), %ebx
        add %eax, %ebx                          # the generator's state

        mov $72, %eax                           # fcntl(0, F_SETFL, O_DIRECT)
        xor %edi, %edi
        mov $4, %esi
        mov $0x4000, %edx
        syscall
        test %eax, %eax
        jnz fail

        mov $1024, %ebp
next:   imul $1664525, %ebx, %ebx               # a linear congruential generator; its top 15 bits select the block
        add $1013904223, %ebx
        mov %ebx, %r10d
        shr $17, %r10d
        shl $12, %r10d
        mov %r12d, %eax
        mov $BUFFER, %esi
        mov $4096, %edx
        syscall
        cmp %rdx, %rax
        jne fail
        dec %ebp
        jnz next
        jmp exit

fail:   mov $1, %edi
exit:   mov $60, %eax
        syscall
end:
