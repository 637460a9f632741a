// A guest without a kernel, which boots in a moment. It runs in real mode on the machine type pc, obeys the power button,
// and releases unplugged devices. Twice a second it prints on the serial port:
//
//   begin
//   disk SLOT MARK COUNT :SERIAL   for each virtio disk. MARK is written once, and each report raises COUNT
//   nic SLOT MAC                   with the last two bytes of the address
//   end NONCE
typedef unsigned u32;
typedef unsigned short u16;
typedef unsigned char u8;

// The boot sector loads the next eight sectors.
asm("xor %ax,%ax; mov %ax,%ds; mov %ax,%es; mov %ax,%ss; mov $0x7c00,%esp;"
    "mov $0x0208,%ax; mov $2,%cx; xor %dh,%dh; mov $0x7e00,%bx; int $0x13;"
    "cld; ljmp $0,$main; .org 510; .word 0xaa55");

#define OUT(type, port, value) asm volatile("out %0,%1" ::"a"((type)(value)), "d"((u16)(port)) : "memory")
#define IN(type, port) ({ type in; asm volatile("in %1,%0" : "=a"(in) : "d"((u16)(port)) : "memory"); in; })
#define RING ((volatile u32 *)0x9000)
#define HEADER ((volatile u32 *)0x1000)
#define DATA ((volatile u32 *)0x2000)

// The registers of a legacy virtio device.
enum { FEATURES = 4, QUEUE_PAGE = 8, QUEUE_SIZE = 12, QUEUE_SELECT = 14, NOTIFY = 16, STATUS = 18, CONFIG = 20 };
enum { READ = 0, WRITE = 1, GET_SERIAL = 8 };
enum { VIRTIO_NIC = 0x10001af4, VIRTIO_DISK = 0x10011af4 };
enum { PM_STATUS = 0x600, PM_ENABLE = 0x602, PM_CONTROL = 0x604, POWER_BUTTON = 0x100, UNPLUGGED = 0xae04, EJECT = 0xae08 };
// Beyond the end of config drives and rescue images.
enum { MARKED_SECTOR = 1400000 };

static void print(const char *text) {
    for (; *text; text++) {
        while (!(IN(u8, 0x3fd) & 32)) {}
        OUT(u8, 0x3f8, *text);
    }
}

static void print_hex(u32 number) {
    char text[10] = " ";
    for (int digit = 8; digit; digit--, number >>= 4) text[digit] = "0123456789abcdef"[number & 15];
    print(text);
}

static u32 read_pci(u32 slot, u32 offset) {
    OUT(u32, 0xcf8, 0x80000000 | slot << 11 | offset);
    return IN(u32, 0xcfc);
}

static u32 draw_nonce(void) {
    u32 cycles;
    asm volatile("rdtsc" : "=a"(cycles)::"edx");
    return cycles | 1;
}

static void set_descriptor(int index, volatile u32 *address, u32 length, u32 flags) {
    RING[4 * index] = (u32)address;
    RING[4 * index + 2] = length;
    RING[4 * index + 3] = flags | (index + 1) << 16;
}

static void request(u16 device, u32 type) {
    u32 size = IN(u16, device + QUEUE_SIZE);
    volatile u16 *available = (u16 *)(RING + 4 * size);
    volatile u16 *used = (u16 *)(((u32)(available + 3 + size) + 4095) & ~4095);
    HEADER[0] = type;
    HEADER[2] = MARKED_SECTOR;
    HEADER[1] = HEADER[3] = HEADER[4] = 0;
    set_descriptor(0, HEADER, 16, 1);
    set_descriptor(1, DATA, 512, type == WRITE ? 1 : 3);
    set_descriptor(2, HEADER + 4, 1, 2);
    // No interrupts: the timer ends each halt.
    available[0] = 1;
    available[1]++;
    OUT(u16, device + NOTIFY, 0);
    while (used[1] != available[1]) asm volatile("sti; hlt");
    if (HEADER[4]) print("EIO\n");
}

static void report_disk(u32 slot, u16 device) {
    OUT(u8, device + STATUS, 0);
    OUT(u8, device + STATUS, 3);
    // Without the feature FLUSH, each write is durable.
    OUT(u32, device + FEATURES, 0);
    OUT(u16, device + QUEUE_SELECT, 0);
    for (int word = 0; word < 0x6f00 / 4; word++) RING[word] = 0;
    OUT(u32, device + QUEUE_PAGE, (u32)RING >> 12);
    OUT(u8, device + STATUS, 7);
    request(device, READ);
    if (!DATA[0]) DATA[0] = draw_nonce();
    DATA[1]++;
    request(device, WRITE);
    print("disk");
    print_hex(slot);
    print_hex(DATA[0]);
    print_hex(DATA[1]);
    for (int word = 0; word < 8; word++) DATA[word] = 0;
    request(device, GET_SERIAL);
    print(" :");
    print((char *)DATA);
    print("\n");
    OUT(u8, device + STATUS, 0);
}

static void report_slot(u32 slot) {
    u32 id = read_pci(slot, 0);
    if (id != VIRTIO_DISK && id != VIRTIO_NIC) return;
    // The firmware has not given ports to a hot-plugged device.
    if (!(read_pci(slot, 16) & 0xfffc)) OUT(u32, 0xcfc, 0x4000 + slot * 0x100);
    u16 device = read_pci(slot, 16) & 0xfffc;
    u32 command = read_pci(slot, 4);
    OUT(u16, 0xcfc, command | 5);
    if (id == VIRTIO_NIC) {
        print("nic");
        print_hex(slot);
        print_hex(IN(u16, device + CONFIG + 4));
        print("\n");
    } else if (IN(u32, device + CONFIG) > MARKED_SECTOR) {
        report_disk(slot, device);
    }
}

void main(void) {
    OUT(u16, PM_ENABLE, POWER_BUTTON);
    for (u32 tick = 0; !(IN(u16, PM_STATUS) & POWER_BUTTON); tick++) {
        u32 unplugged = IN(u32, UNPLUGGED);
        if (unplugged) OUT(u32, EJECT, unplugged);
        if (tick % 8 == 0) {
            print("\nbegin\n");
            for (u32 slot = 0; slot < 32; slot++) report_slot(slot);
            print("end");
            print_hex(draw_nonce());
            print("\n");
        }
        asm volatile("sti; hlt");
    }
    OUT(u16, PM_CONTROL, 0x2000);
    for (;;) {}
}
