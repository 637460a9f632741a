// The jobs that most kinds of resources have.

import { capital, cli } from "../lib/format";
import { remove } from "../lib/http";
import {
  type AnyResource,
  apiPath,
  createResource,
  isRetained,
  type Kind,
  nounOf,
  titleOf,
  updateResource,
} from "../lib/kinds";
import type { Field, Values } from "./fields";
import type { Job } from "./jobs";

type Resource = AnyResource & { id: string };
type FromValues = (values: Values) => Record<string, unknown>;

export const NAME: Field = { name: "name", label: "Name" };

/** `attributes` go into the request, beside the field `name`. `options` go into the command. */
export const creation = (
  kind: Kind,
  fields: (Field | false)[],
  attributes: FromValues = () => ({}),
  options: FromValues = () => ({}),
): Job => ({
  label: `New ${kind}`,
  fields,
  command: (values) => cli(`${nounOf(kind)} create`, options(values), values.name),
  run: (values) => createResource(kind, { name: values.name, ...attributes(values) }),
  done: `${capital(kind)} created.`,
});

/** An update. Without `attributes` and `options`, the fields' names are those of both. */
export const update = (
  kind: Kind,
  { id }: Resource,
  label: string,
  fields: (Field | false)[],
  attributes: FromValues = (values) => values,
  options: FromValues = (values) => values,
): Job => ({
  label,
  fields,
  command: (values) => cli(`${nounOf(kind)} set`, options(values), id),
  run: (values) => updateResource(kind, id, attributes(values)),
  done: `${capital(kind)} updated.`,
});

export const renaming = (kind: Kind, row: Resource) =>
  update(kind, row, "Rename", [{ name: "name", label: "New name", initial: row.name ?? "" }]);

/** The warning also appears for a selection, so it names no resource. */
export const deletion = (kind: Kind, row: Resource, warning: string): Job => ({
  label: "Delete",
  warning,
  removes: true,
  deletes: isRetained(kind) ? [{ path: apiPath(kind, row.id) }] : [],
  command: () => cli(`${nounOf(kind)} delete`, {}, row.id),
  run: () => remove(apiPath(kind, row.id)),
  done: `Deleting ${titleOf(row)}.`,
});
