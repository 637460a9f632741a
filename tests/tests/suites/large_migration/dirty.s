# A boot sector that enters long mode and changes every page of 7 GiB of RAM, for ever.
# The machine has RAM below 3 GiB and above 4 GiB.

        .code16
start:  cli
        xor %ax, %ax
        mov %ax, %ds
        mov %ax, %es
        in $0x92, %al                   # Enable A20.
        or $2, %al
        out %al, $0x92

        mov $0x1000, %di                # Clear the PML4 at 0x1000 and the PDPT at 0x2000.
        mov $0x2000, %cx
        xor %al, %al
        cld
        rep stosb
        movl $0x2003, 0x1000
        mov $0x2000, %di                # Eight page directories, from 0x8000 on.
        mov $0x8003, %eax
1:      mov %eax, (%di)
        add $0x1000, %eax
        add $8, %di
        cmp $0x2000 + 8 * 8, %di
        jne 1b
        mov $0x8000, %di                # Identity mapping with pages of 2 MiB.
        mov $0x83, %eax
        xor %edx, %edx
2:      mov %eax, (%di)
        mov %edx, 4(%di)
        add $0x200000, %eax
        adc $0, %edx
        add $8, %di
        jnz 2b

        mov $0x20, %eax                 # PAE, the page tables, long mode, then protection and paging.
        mov %eax, %cr4
        mov $0x1000, %eax
        mov %eax, %cr3
        mov $0xc0000080, %ecx
        rdmsr
        or $0x100, %eax
        wrmsr
        lgdt gdtr - start + 0x7c00
        mov %cr0, %eax
        or $0x80000001, %eax
        mov %eax, %cr0
        ljmp $8, $long - start + 0x7c00

        .code64
long:   mov $0xc0000000, %ebx
        movabs $0x100000000, %rcx
        movabs $0x200000000, %rdx
3:      mov $0x100000, %eax
4:      orb $1, 1(%rax)                 # Never a page of zeros, which QEMU would not send.
        incb (%rax)
        add $0x1000, %rax
        cmp %rbx, %rax
        cmove %rcx, %rax
        cmp %rdx, %rax
        jne 4b
        jmp 3b

        .balign 8
gdt:    .quad 0, 0x00209a0000000000
gdtr:   .word 15
        .long gdt - start + 0x7c00

        .org 510
        .word 0xaa55
