// Messages from the cell, with names instead of ids.

import { ANY_ID } from "../lib/format";
import { KINDS, type Kind, linkTo } from "../lib/kinds";
import { cachedName } from "../lib/names";
import { Name } from "./values";

const ALL = Object.keys(KINDS).filter((kind) => kind !== "node") as Kind[];
const squeezed = (word: string) => word.toLowerCase().replace(/[ _]/g, "");
const SYNONYMS: Record<string, Kind> = { instance: "server", tenant: "project" };
/** A word for a kind at the end of a text, as in "the port ", "user: " and "Instance '". */
const KIND_WORD = new RegExp(
  `(${[...ALL, ...Object.keys(SYNONYMS)].join("|").replaceAll(" ", "[ _]?")})(?:s|[ _]id| with id)?\\W*$`,
  "i",
);
const IDS = new RegExp(`(?<![\\w-])(${ANY_ID})(?![\\w-])`);

function kindOf(id: string, before: string): Kind | undefined {
  const word = squeezed(before.slice(-40).match(KIND_WORD)?.[1] ?? "");
  return ALL.find((kind) => cachedName(kind, id)) ?? SYNONYMS[word] ?? ALL.find((kind) => squeezed(kind) === word);
}

/** Links the agents that a text names to their nodes. */
const withNodes = (text: string) =>
  text.split(/\b(agent\/\w(?:[\w.-]*\w)?)/).map((part, at) => {
    const href = at % 2 && linkTo("node", part.slice("agent/".length));
    return href ? (
      <a key={part} href={href}>
        {part}
      </a>
    ) : (
      part
    );
  });

function withNames(text: string) {
  const parts = text.replace(/; its id is \S+/, "").split(IDS);
  let kind: Kind | undefined;
  return parts.map((part, at) => {
    if (at % 2 === 0) return withNodes(part);
    const before = parts[at - 1] ?? "";
    // An enumeration continues with the same kind.
    kind = kindOf(part, before) ?? (/^\W*(and )?$/.test(before) ? kind : undefined);
    return kind ? <Name key={part} kind={kind} id={part} full /> : part;
  });
}

/** Commands are in backticks, and retain their ids. */
export function Message({ text }: { text: string }) {
  return <>{text.split("`").map((part, at) => (at % 2 ? <code key={part}>{part}</code> : withNames(part)))}</>;
}
