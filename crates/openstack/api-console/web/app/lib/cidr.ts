// IP addresses and ranges as people type them.

/** The items of a list that is separated by commas, semicolons or spaces. Spaces around `/` and `-` do not separate. */
export const itemsOf = (text = "") =>
  text
    .replace(/\s*\/\s*/g, "/")
    .replace(/\s*(?:\p{Pd}|\.\.|\bto\b)\s*/giu, "-")
    .split(/[\s,;]+/)
    .filter(Boolean);

export const ipVersion = (text: string) => (text.includes(":") ? 6 : 4);

/** Leading zeros are refused, because some programs read them as octal. */
function ipv4Number(text: string): number | undefined {
  const parts = text.split(".");
  const isValid = parts.length === 4 && parts.every((part) => /^(0|[1-9]\d*)$/.test(part) && +part < 256);
  return isValid ? parts.reduce((sum, part) => sum * 256 + +part, 0) : undefined;
}

/** The canonical form of an address. */
export function parseAddress(text: string): string | undefined {
  if (ipVersion(text) === 4) return ipv4Number(text) === undefined ? undefined : text;
  const url = `http://[${text.replace(/^\[(.*)\]$/, "$1")}]`;
  return /^[[\]\da-f:.]+$/i.test(text) && URL.canParse(url) ? new URL(url).hostname.slice(1, -1) : undefined;
}

/** The CIDR of an address, alone or with a prefix length or a netmask. */
export function parseCidr(text = ""): string | undefined {
  const [first = "", length, excess] = text.split("/").map((part) => part.trim());
  const [address, bits] = [parseAddress(first), ipVersion(first) === 4 ? 32 : 128];
  const mask = ipv4Number(length ?? "");
  const prefix = mask !== undefined && bits === 32 ? 32 - Math.log2(2 ** 32 - mask) : (length ?? bits);
  return address && excess === undefined && /^\d+$/.test(`${prefix}`) && +prefix <= bits
    ? `${address}/${+prefix}`
    : undefined;
}

/** A validator of a list of addresses or CIDRs. */
export const eachIs = (parse: (item: string) => unknown, expected: string) => (text: string) => {
  const items = itemsOf(text);
  const wrong = items.length ? items.find((item) => !parse(item)) : text;
  return wrong && `"${wrong}" is not ${expected}.`;
};

export const validateAddress = (text: string) => !parseAddress(text) && `"${text}" is not an IP address.`;
export const validateCidr = (text: string) =>
  !(text.includes("/") && parseCidr(text)) && `"${text}" is not a CIDR such as 10.0.0.0/24.`;

/** A private /24 that overlaps none of `taken`. */
export function unusedCidr(taken: string[]): string {
  const overlaps = (start: number, cidr: string) => {
    const [address = "", length = ""] = cidr.split("/");
    const size = 2 ** (32 - Math.min(+length, 24));
    return Math.floor((ipv4Number(address) ?? Number.NaN) / size) === Math.floor(start / size);
  };
  for (const prefix of ["10.N.0.0", "192.168.N.0", "172.16.N.0"]) {
    for (let n = 1; n < 256; n++) {
      const address = prefix.replace("N", `${n}`);
      if (!taken.some((cidr) => overlaps(ipv4Number(address) ?? 0, cidr))) return `${address}/24`;
    }
  }
  return "";
}

/** The CIDR of an IPv4 range, without host bits. */
export function ipv4Cidr(text: string): string | undefined {
  const [address = "", length = ""] = parseCidr(text)?.split("/") ?? [];
  const number = ipv4Number(address);
  if (number === undefined) return;
  const first = number - (number % 2 ** (32 - +length));
  return `${[24, 16, 8, 0].map((shift) => (first >>> shift) & 255).join(".")}/${length}`;
}

export const validateIpv4Range = (text: string) =>
  !ipv4Cidr(text) && `"${text}" is not an IPv4 address or a CIDR such as 192.0.2.0/24.`;
