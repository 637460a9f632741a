// IPv4 ranges.

/** The first and last address of a range or of a single address, unless the text is neither. */
export function ipv4Range(text: string): [number, number] | undefined {
  const parts = text.match(/^(\d+)\.(\d+)\.(\d+)\.(\d+)(?:\/(\d+))?$/)?.slice(1);
  const [bytes, length] = [parts?.slice(0, 4).map(Number), +(parts?.[4] ?? 32)];
  if (!bytes || length > 32 || bytes.some((it) => it > 255)) return;
  const [address, size] = [bytes.reduce((sum, it) => sum * 256 + it), 2 ** (32 - length)];
  const first = address - (address % size);
  return [first, first + size - 1];
}

/** The canonical form of a valid range. */
export function ipv4Cidr(text: string): string {
  const [first = 0, last = 0] = ipv4Range(text) ?? [];
  return `${[24, 16, 8, 0].map((shift) => (first >>> shift) & 255).join(".")}/${32 - Math.log2(last - first + 1)}`;
}

/** The first private /24 that overlaps none of `taken`. */
export function freeCidr(taken: string[]): string | undefined {
  const ranges = taken.map(ipv4Range);
  const candidates = ["10.0", "10.1", "192.168", "172.16"].flatMap((start) =>
    Array.from({ length: 256 }, (_, at) => `${start}.${at}.0/24`),
  );
  return candidates.find((cidr) => {
    const [first = 0, last = 0] = ipv4Range(cidr) ?? [];
    return !ranges.some((it) => it && it[0] <= last && first <= it[1]);
  });
}
