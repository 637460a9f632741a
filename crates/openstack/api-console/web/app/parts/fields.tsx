// The fields of forms.

import type { ComponentChildren } from "preact";
import { useEffect, useId, useLayoutEffect, useRef, useState } from "preact/hooks";
import { CHOICES_MAX, type Choices, type Values } from "../lib/choices";
import { useFetch } from "../lib/load";
import { Problem } from "./page";

export type { Values };

/** All values are strings. A checkbox is "1" or empty, and `valuesOf` splits a multiple choice. */
export interface Field {
  name: string;
  label: string;
  kind?: "text" | "password" | "number" | "date" | "time" | "datetime-local" | "lines" | "file" | "checkbox";
  /** Makes the field a select: a loader, or labels by value. */
  choices?: Choices | Record<string, string>;
  /** Several of the choices, as checkboxes. */
  multiple?: boolean;
  /** The change topics that refresh the options. */
  topics?: string[];
  /** The fields whose values the options depend on. */
  dependsOn?: string[];
  /** The field may be empty. For a select, the label of the empty option. */
  optional?: string | true;
  /** An optional select starts with its first option. */
  preselect?: boolean;
  initial?: string | undefined;
  /** A required select with one has no default. */
  placeholder?: string | ((values: Values) => string | undefined);
  hint?: ComponentChildren | ((values: Values) => ComponentChildren);
  /** The field is shown only while this holds. */
  when?: (values: Values) => unknown;
  /** The error of a non-empty value, if it has one. */
  validate?: (value: string, values: Values) => string | false | undefined;
  autocomplete?: string;
  /** For a number, the default is 1. */
  min?: number | string;
  max?: number | string;
  step?: number | "any";
}

export const valuesOf = (value: string | undefined) => (value ? value.split("\n") : []);

const placeholderOf = ({ placeholder }: Field, values: Values) =>
  typeof placeholder === "function" ? placeholder(values) : placeholder;

interface InputProps {
  field: Field;
  value: string | undefined;
  /** The values of the whole form. */
  values?: Values;
  onChange: (value: string, file?: File) => void;
}

export function Input(props: InputProps) {
  const { field, value = "", values = {}, onChange } = props;
  const { kind = "text", name, min = kind === "number" ? 1 : undefined, max, step } = field;
  const id = useId();
  const hint = typeof field.hint === "function" ? field.hint(values) : field.hint;
  const common = { id, name, required: !field.optional, "aria-describedby": hint ? `${id}-hint` : undefined };
  const text = kind === "password" ? value : value.trim();
  const error = (text ? field.validate?.(text, values) : value && !field.optional && "Enter a value.") || "";
  useLayoutEffect(() => (document.getElementById(id) as HTMLInputElement | null)?.setCustomValidity(error), [error]);
  const onInput = ({ currentTarget: it }: { currentTarget: HTMLInputElement | HTMLTextAreaElement }) =>
    onChange(it.value, "files" in it ? it.files?.[0] : undefined);
  const control = () => {
    if (field.choices) return <Choice {...props} common={common} />;
    if (kind === "file") return <input {...common} type="file" onChange={onInput} />;
    if (kind === "checkbox")
      return (
        <input
          {...common}
          required={false}
          type="checkbox"
          checked={!!value}
          onChange={() => onChange(value ? "" : "1")}
        />
      );
    const typed = {
      ...common,
      value,
      placeholder: placeholderOf(field, values),
      onInput,
      spellcheck: false,
      autocomplete: field.autocomplete ?? "off",
    };
    if (kind === "lines") return <textarea {...typed} rows={4} />;
    return <input {...typed} type={kind as "text"} autocapitalize="off" min={min} max={max} step={step} />;
  };
  return (
    <div class={`field ${kind}`}>
      <label id={`${id}-label`} for={id}>
        {field.label}
      </label>
      {control()}
      {hint && <small id={`${id}-hint`}>{hint}</small>}
    </div>
  );
}

/** A short list, with a search field if it is truncated. */
function Choice({ field, value = "", values = {}, onChange, common }: InputProps & { common: { id: string } }) {
  const { choices = {}, optional, multiple } = field;
  const [search, setSearch] = useState("");
  const inputs = JSON.stringify(field.dependsOn?.map((name) => values[name]) ?? []);
  const loader = typeof choices === "function" ? choices : undefined;
  const loaded = useFetch(loader && inputs + search, field.topics ?? [], async () => loader?.(search, values));
  const found = loader ? loaded.value : Object.entries(choices).map(([id, name]) => ({ id, name: name as string }));
  const shown = (loader ? found?.slice(0, CHOICES_MAX) : found) ?? [];
  const chosen = valuesOf(value);
  const unlisted = chosen.filter((id) => !shown.some((it) => it.id === id));
  const first = shown[0]?.id ?? "";
  const seen = useRef({ inputs, hasOptions: false }).current;
  useEffect(() => {
    if (!found || (loader && loaded.isStale)) return;
    const isObsolete = seen.inputs !== inputs && unlisted.length > 0;
    const wantsFirst = (!optional && !field.placeholder) || (field.preselect && !seen.hasOptions);
    Object.assign(seen, { inputs, hasOptions: Boolean(first) });
    if (multiple) isObsolete && onChange(chosen.filter((id) => !unlisted.includes(id)).join("\n"));
    else if (search && first && (!value || unlisted.length)) onChange(first);
    else if (isObsolete) onChange(optional && !field.preselect ? "" : first);
    else if (!value && first && wantsFirst) onChange(first);
  }, [loaded.key, first]);
  const options = [...unlisted.map((id) => ({ id, name: found ? id : "" })), ...shown];
  const toggled = (id: string) => (chosen.includes(id) ? chosen.filter((it) => it !== id) : [...chosen, id]).join("\n");
  const nothing =
    typeof optional === "string"
      ? optional
      : found && !shown.length
        ? "None available"
        : optional
          ? "None"
          : placeholderOf(field, values);
  return (
    <>
      {loader && (search || (found?.length ?? 0) > CHOICES_MAX) && (
        <input
          type="search"
          aria-label={`Search for ${field.label}`}
          placeholder="Search"
          value={search}
          onInput={(event) => setSearch(event.currentTarget.value)}
        />
      )}
      {multiple ? (
        <fieldset id={common.id} aria-labelledby={`${common.id}-label`}>
          {options.map(({ id, name }) => (
            <label key={id}>
              <input
                type="checkbox"
                required={!optional && !value}
                checked={chosen.includes(id)}
                onChange={() => onChange(toggled(id))}
              />
              <bdi>{name}</bdi>
            </label>
          ))}
          {found && !options.length && <small>None available</small>}
        </fieldset>
      ) : (
        <select {...common} value={value} onChange={(event) => onChange(event.currentTarget.value)}>
          {nothing && <option value="">{nothing}</option>}
          {options.map(({ id, name }) => (
            <option key={id} value={id}>
              {name}
            </option>
          ))}
        </select>
      )}
      <Problem error={loaded.error} />
    </>
  );
}

type FieldList = (Field | false)[];

const active = (fields: FieldList, values: Values) =>
  fields.filter((it): it is Field => Boolean(it && (!it.when || it.when(values))));

export const initially = (fields: FieldList): Values =>
  Object.fromEntries(fields.flatMap((it) => (it ? [[it.name, it.initial ?? ""]] : [])));

/** The values to send: trimmed except for passwords, and empty for hidden fields. */
export function submitted(fields: FieldList, values: Values): Values {
  const all = { ...initially(fields), ...values };
  const given = { ...all };
  for (const it of fields) if (it) given[it.name] = "";
  for (const { name, kind } of active(fields, all)) given[name] = kind === "password" ? all[name] : all[name]?.trim();
  return given;
}

/** Controlled fields: the caller owns the values. */
export function Fields(props: {
  fields: FieldList;
  values: Values;
  onChange: (changed: Record<string, string>, file?: File) => void;
}) {
  const values = { ...initially(props.fields), ...props.values };
  return (
    <>
      {active(props.fields, values).map((field) => (
        <Input
          key={field.name}
          field={field}
          value={values[field.name]}
          values={values}
          onChange={(value, file) => props.onChange({ [field.name]: value }, file)}
        />
      ))}
    </>
  );
}
