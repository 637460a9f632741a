// Backup policies: the metadata item, and the time of the next backup. No API reports that time, so this follows the
// timetables of the crate `backup-policy`.

export const POLICY_KEY = "mainstay:backup";
export const WEEKDAYS = ["monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"];

export interface Scheduled {
  id: string;
  metadata?: Record<string, string>;
}

const DAY = 86_400;
const UNITS: Record<string, number> = { s: 1, m: 60, h: 3600, d: DAY, w: 7 * DAY };
const TIME_OF_DAY_WINDOW = 600;
const TIMETABLE =
  /^ ?(?:every (\d*) ?)?([smhdw])\w*(?: on (\w{3})\w*)?(?: at (\d+):?(\d*) ?([ap]m)? ?[a-z]*(?:([+-])(\d+):?(\d*))?)? ?$/;

/** The policy's text, or "" if there is none. */
export const policyOf = ({ metadata }: Scheduled) => (metadata?.[POLICY_KEY] ?? "").trim().replace(/^(off|none)$/i, "");

/** When the next backup is due, in microseconds. Each resource has its own offset within the policy's window. */
export function nextBackup(resource: Scheduled): number | undefined {
  const words = policyOf(resource)
    .toLowerCase()
    .replace(/keep.*/s, "")
    .replace(/([\s,;]|\band\b)+/g, " ");
  const [, count, unit, day, hours, minutes = "", half, sign, zoneHours = "", zoneMinutes = ""] =
    words.match(TIMETABLE) ?? [];
  if (!unit) return;
  const period = Number(count || 1) * (UNITS[unit] ?? 0);
  const hour = half ? (Number(hours) % 12) + (half === "pm" ? 12 : 0) : Number(hours ?? 0);
  const zone = (sign === "-" ? -60 : 60) * (+zoneHours * 60 + +zoneMinutes);
  // 1970 began on a Thursday.
  const midnight = (4 + WEEKDAYS.findIndex((it) => it.startsWith(day ?? "sun"))) * DAY;
  const earliest = day || hours ? midnight + hour * 3600 + +minutes * 60 - zone : 0;
  const window = hours ? TIME_OF_DAY_WINDOW : day ? DAY : period;
  const id = BigInt(`0x${resource.id.replaceAll("-", "")}`);
  const offset = earliest + Number(BigInt.asUintN(64, id ^ (id >> 64n)) % BigInt(window));
  const now = Math.floor(Date.now() / 1000);
  return (now + period - ((now - offset) % period)) * 1e6;
}
