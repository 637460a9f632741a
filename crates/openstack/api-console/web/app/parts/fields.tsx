// The fields of forms.

import type { ComponentChildren } from "preact";
import { useEffect, useId, useState } from "preact/hooks";
import { CHOICES_MAX, type Choices } from "../lib/choices";
import { useFetch } from "../lib/load";
import { Problem } from "./page";

export interface Field {
  name: string;
  label: string;
  kind?: "text" | "password" | "number" | "lines" | "file";
  /** Makes the field a select. */
  choices?: Choices;
  /** The change topics that refresh the options. */
  topics?: string[];
  /** The field may be empty. For a select, the label of the empty option. */
  optional?: string | true;
  initial?: string;
  hint?: ComponentChildren;
  autocomplete?: string;
  max?: number;
}

interface InputProps {
  field: Field;
  value: string | undefined;
  onChange: (value: string, file?: File) => void;
}

export function Input(props: InputProps) {
  const { field, value = "", onChange } = props;
  const id = useId();
  const common = {
    id,
    name: field.name,
    required: !field.optional,
    "aria-describedby": field.hint ? `${id}-hint` : undefined,
  };
  const typed = ({ currentTarget: it }: { currentTarget: HTMLInputElement | HTMLTextAreaElement }) =>
    onChange(it.value, "files" in it ? it.files?.[0] : undefined);
  const control = () => {
    if (field.choices) return <Choice {...props} choices={field.choices} common={common} />;
    if (field.kind === "lines")
      return <textarea {...common} rows={4} spellcheck={false} value={value} onInput={typed} />;
    if (field.kind === "file") return <input {...common} type="file" onChange={typed} />;
    if (field.kind === "number")
      return <input {...common} type="number" min={1} max={field.max} value={value} onInput={typed} />;
    const text = { ...common, value, onInput: typed, autocomplete: field.autocomplete ?? "off" };
    return field.kind === "password" ? (
      <input {...text} type="password" />
    ) : (
      <input {...text} type="text" autocapitalize="off" spellcheck={false} />
    );
  };
  return (
    <div class={`field ${field.kind ?? ""}`}>
      <label for={id}>{field.label}</label>
      {control()}
      {field.hint && <small id={`${id}-hint`}>{field.hint}</small>}
    </div>
  );
}

/** A short list, with a search field if it is truncated. */
function Choice({ field, value = "", onChange, choices, common }: InputProps & { choices: Choices; common: object }) {
  const [search, setSearch] = useState("");
  const { value: found, error, key } = useFetch(search, field.topics ?? [], () => choices(search));
  const shown = found?.slice(0, CHOICES_MAX) ?? [];
  const isListed = shown.some(({ id }) => id === value);
  useEffect(() => {
    const wantsFirst = key ? !isListed : !value && !field.optional;
    if (shown[0] && wantsFirst) onChange(shown[0].id);
  }, [key, shown[0]?.id]);
  const nothing = typeof field.optional === "string" ? field.optional : found && !shown.length && "None available";
  return (
    <>
      {(search || (found?.length ?? 0) > CHOICES_MAX) && (
        <input
          type="search"
          aria-label={`Search for ${field.label}`}
          placeholder="Search"
          value={search}
          onInput={(event) => setSearch(event.currentTarget.value)}
        />
      )}
      <select {...common} value={value} onChange={(event) => onChange(event.currentTarget.value)}>
        {nothing && <option value="">{nothing}</option>}
        {value && !isListed && <option value={value}>{found ? value : ""}</option>}
        {shown.map(({ id, name }) => (
          <option key={id} value={id}>
            {name}
          </option>
        ))}
      </select>
      <Problem error={error} />
    </>
  );
}

export type Values = Record<string, string | undefined>;

/** Controlled fields: the caller owns the values. */
export function Fields(props: {
  fields: Field[];
  values: Values;
  onChange: (changed: Record<string, string>, file?: File) => void;
}) {
  return (
    <>
      {props.fields.map((field) => (
        <Input
          key={field.name}
          field={field}
          value={props.values[field.name] ?? field.initial}
          onChange={(value, file) => props.onChange({ [field.name]: value }, file)}
        />
      ))}
    </>
  );
}

export const initially = (fields: Field[]): Values =>
  Object.fromEntries(fields.map((it) => [it.name, it.initial ?? ""]));
