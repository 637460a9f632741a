# The guest that tries KVM: one boot sector. It enters long mode with paging, writes and reads memory, sleeps until timer
# interrupts have woken it several times, and reports by the code with which QEMU exits. Anything else is a failure.
#
#   gcc -c -o guest.o guest.S && objcopy -O binary -j .text guest.o guest.bin

        .set    PAGES, 0x1000           # three tables of 4 KiB: 1 GiB mapped to itself
        .set    IDT, 0x5000
        .set    TICKS, 0x6000
        .set    MEMORY, 0x1000000       # 16 MiB from 16 MiB on
        .set    QUADS, 0x200000

        .code16
start:  cli
        xorw    %ax, %ax
        movw    %ax, %ds
        movw    %ax, %es
        movw    %ax, %ss
        movw    $0x7c00, %sp
        cld
        movw    $PAGES, %di
        movw    $0x3000, %cx            # tables, interrupt table and counter
        rep stosw
        movw    $(PAGES + 0x1003), PAGES
        movw    $(PAGES + 0x2003), PAGES + 0x1000
        movw    $(PAGES + 0x2000), %di
        movl    $0x83, %eax             # present, writable, 2 MiB
1:      movl    %eax, (%di)
        addl    $0x200000, %eax
        addw    $8, %di
        cmpw    $(PAGES + 0x3000), %di
        jne     1b

        movl    $PAGES, %eax
        movl    %eax, %cr3
        movl    $0x20, %eax             # 64-bit page entries
        movl    %eax, %cr4
        movl    $0xc0000080, %ecx
        rdmsr
        orl     $0x100, %eax            # long mode
        wrmsr
        movl    %cr0, %eax
        orl     $0x80000001, %eax       # paging, protected mode
        movl    %eax, %cr0
        lgdtl   0x7c00 + gdtr - start
        ljmpl   $8, $(0x7c00 + long - start)

        .code64
long:   xorl    %eax, %eax
        movw    %ax, %ds
        movw    %ax, %es
        movw    %ax, %ss
        movl    $0x7c00, %esp

        movabsq $0x9e3779b97f4a7c15, %rdx
        movl    $MEMORY, %edi
        movl    $QUADS, %ecx
2:      movq    %rdi, %rax
        imulq   %rdx, %rax
        stosq
        loop    2b

        movl    $(IDT + 0x20 * 16), %edi
        movl    $(0x80000 + 0x7c00 + tick - start), (%rdi)      # selector 8, the handler
        movl    $0x8e00, 4(%rdi)                                # an interrupt gate
        lidt    0x7c00 + idtr - start
        leaq    0x7c00 + outs - start, %rsi                     # the timer's interrupt is 0x20, and no other comes
        movl    $((outs_end - outs) / 2), %ecx
3:      lodsw
        movzbl  %al, %edx
        movb    %ah, %al
        outb    %al, %dx
        loop    3b
4:      sti
        hlt
        cli
        cmpl    $20, TICKS
        jb      4b

        movabsq $0x9e3779b97f4a7c15, %rdx
        movl    $MEMORY, %esi
        movl    $QUADS, %ecx
5:      movq    %rsi, %rbx
        imulq   %rdx, %rbx
        lodsq
        cmpq    %rax, %rbx
        jne     6f
        loop    5b
        movb    $0x2a, %al              # QEMU exits with 2 * 0x2a + 1
        outb    %al, $0xf4
6:      hlt
        jmp     6b

tick:   pushq   %rax
        incl    TICKS
        movb    $0x20, %al
        outb    %al, $0x20
        popq    %rax
        iretq

        # Ports and what goes there: interrupt controllers, then a hundred ticks a second.
outs:   .byte   0x20, 0x11, 0x21, 0x20, 0x21, 0x04, 0x21, 0x01, 0x21, 0xfe, 0xa1, 0xff
        .byte   0x43, 0x34, 0x40, 0x9c, 0x40, 0x2e
outs_end:

        .balign 8, 0                    # assemblers differ in their default padding
gdt:    .quad   0, 0x00209a0000000000   # none, and code of 64 bits
gdtr:   .word   15
        .long   0x7c00 + gdt - start
idtr:   .word   0x20 * 16 + 15
        .quad   IDT

        .org    510
        .word   0xaa55
