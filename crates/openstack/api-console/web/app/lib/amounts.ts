// Counts and sizes as people write them.

const UNITS = "kmgt";
export type SizeUnit = "m" | "g";

/**
 * A whole number, or NaN. With `unit` it is a size in MiB or GiB, which may name another unit: "1.5 GB", "512M", "1,024".
 * All units are binary.
 */
export function parseAmount(text: string, unit?: SizeUnit): number {
  const [, digits = "", given] = text.trim().match(/^([\d.,'_\s]*\d)\s*(?:([kmgt])(?:i?b?))?$/i) ?? [];
  const isGrouped = /^[1-9]\d{0,2}([.,'_\s])\d{3}(\1\d{3})*$/.test(digits) && !(given && digits.includes("."));
  const plain = isGrouped ? digits.replace(/\D/g, "") : digits.replace(",", ".");
  const scale = !given ? 1 : unit ? 1024 ** (UNITS.indexOf(given.toLowerCase()) - UNITS.indexOf(unit)) : NaN;
  const value = Number(plain || NaN) * scale;
  return Number.isSafeInteger(value) ? value : NaN;
}

/** The same for a quota. -1 is unlimited. */
export const parseLimit = (text: string, unit?: SizeUnit) =>
  /^(-1|∞|unlimited|no ?limit|infinit[ey])$/i.test(text.trim()) ? -1 : parseAmount(text, unit);

/** The text that `parseLimit` reads as exactly this value. */
export function limitText(value: number, unit?: SizeUnit): string {
  if (value < 0) return "unlimited";
  if (!unit) return `${value}`;
  return unit === "m" && value % 1024 ? `${value} MiB` : `${unit === "m" ? value / 1024 : value} GiB`;
}

/** The error for a text that was parsed as `value`, if it has one. */
export function amountError(text: string, value: number, unit?: SizeUnit): string | false {
  if (Number.isNaN(value))
    return `Enter a whole number${unit ? ` of ${unit.toUpperCase()}iB, or a size such as 4 GiB` : ""}.`;
  // Such a number is rarely meant as MiB.
  return unit === "m" && value > 0 && value < 64 && /\d$/.test(text) && `Add a unit, such as ${value} GiB.`;
}
