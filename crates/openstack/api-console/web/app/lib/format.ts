// Formatting of numbers, sizes, times and shell arguments.

const NUMBERS = new Intl.NumberFormat("en", { maximumFractionDigits: 1 });

export const number = (value: number) => NUMBERS.format(value);
export const count = (value: number, one: string, many = `${one}s`) => `${number(value)} ${value === 1 ? one : many}`;
export const capital = (text: string) => text.charAt(0).toUpperCase() + text.slice(1);
export const isId = (text: string) => /^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$/i.test(text);
/** The source of a pattern for a UUID, with dashes or, as in the identity API, without. */
export const ANY_ID = "[0-9a-f]{8}(?:(?:-[0-9a-f]{4}){3}-|[0-9a-f]{12})[0-9a-f]{12}";
export const slug = (text: string) => text.toLowerCase().replace(/\W+/g, "-");
/** Whether one of `texts` contains `search`, in any letter case. */
export const matches = (search: string | undefined, ...texts: (string | null | undefined)[]) =>
  texts.some((text) => (text ?? "").toLowerCase().includes((search ?? "").trim().toLowerCase()));

/** Joins names. Their direction controls are removed, which would also reverse the names that follow. */
export const nameList = (names: Iterable<string> = []) => [...names].join(", ").replace(/\p{Bidi_Control}/gu, "");

export function bytes(value: number): string {
  const units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
  const power = Math.min(Math.floor(Math.log2(Math.max(value, 1)) / 10), units.length - 1);
  return `${number(value / 1024 ** power)} ${units[power]}`;
}
export const mib = (value: number) => (value ? bytes(value * 2 ** 20) : "0");
export const gib = (value: number) => mib(value * 1024);

export function span(micros: number): string {
  if (micros < 1e6) return `${number(micros < 1e4 ? micros / 1e3 : Math.round(micros / 1e3))} ms`;
  return micros < 60e6 ? `${number(micros / 1e6)} s` : age(micros);
}

export function age(micros: number): string {
  const seconds = Math.max(Math.floor(micros / 1e6), 0);
  if (seconds < 60) return `${seconds} s`;
  if (seconds < 3600) return `${Math.floor(seconds / 60)} min`;
  return seconds < 172_800 ? `${Math.floor(seconds / 3600)} h` : `${Math.floor(seconds / 86_400)} days`;
}

/** A time in the browser's zone, from microseconds since 1970. */
export const dateTime = (micros: number) =>
  new Date(micros / 1000).toLocaleString(undefined, { dateStyle: "medium", timeStyle: "short" });

/** Parses an API timestamp, which is always UTC, into microseconds since 1970. */
export function micros(time: string): number {
  const fraction = time.match(/\.(\d+)/)?.[1] ?? "0";
  return Date.parse(`${time.slice(0, 19)}Z`) * 1000 + Math.round(Number(`0.${fraction}`) * 1e6);
}

/** Quotes any text as one shell word. */
export function quoted(text: string): string {
  const plain = text.replace(/[\p{Cc}\p{Cf}]/gu, " ");
  return /^[\w@%+=:,./-]+$/.test(plain) ? plain : `'${plain.replaceAll("'", "'\\''")}'`;
}

/** ` --name value`, if there is a value. */
export const option = (name: string, value: string | undefined) => (value ? ` --${name} ${quoted(value)}` : "");

/** An `openstack` command. An option that is `true` is a flag, and an empty one is omitted. */
export function cli(words: string, options: Record<string, unknown> = {}, ...names: (string | undefined)[]): string {
  const flags = Object.entries(options).flatMap(([name, all]) =>
    [all].flat().map((value) => {
      if (value === true) return ` --${name}`;
      return value ? ` --${name}${`${value}`.startsWith("-") ? "=" : " "}${quoted(`${value}`)}` : "";
    }),
  );
  const rest = names.map((name) => ` ${quoted(name || "NAME")}`).join("");
  return `openstack ${words}${flags.join("")}${names.some((name) => name?.startsWith("-")) ? " --" : ""}${rest}`;
}

/** The same for a `mainstay` command. */
export const operatorCli: typeof cli = (...parts) => cli(...parts).replace("openstack", "mainstay");

/** Escapes text for a regular expression. */
export const escapeRegExp = (text: string) => text.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&");

export const size = (flavor: { vcpus: number; ram: number; disk: number }) =>
  `${count(flavor.vcpus, "vCPU")}, ${mib(flavor.ram)}${flavor.disk ? `, ${gib(flavor.disk)} disk` : ""}`;

const PHRASES: Record<string, string> = {
  "little VCPU": "few vCPUs",
  MEMORY_MB: "memory",
  DISK_GB: "disk",
  "disabled: drained": "drained",
};
/** A scheduler reason, with resource classes spelled out. */
export const formatReason = (reason: string) =>
  reason.replace(new RegExp(Object.keys(PHRASES).join("|"), "g"), (name) => PHRASES[name] ?? name).replace(/\.$/, "");
