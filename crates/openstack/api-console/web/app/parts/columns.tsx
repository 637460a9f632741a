// The columns that most lists have.

import { type AnyResource, type Kind, linkTo, ownerOf, titleOf } from "../lib/kinds";
import { routes } from "../lib/sections";
import { isOperator } from "../lib/session";
import type { Column } from "./table";
import { Ago, Name, State } from "./values";

/** The name, with a link if the kind has detail pages. */
export const nameColumn = (kind?: Kind, more?: Partial<Column<AnyResource>>): Column<AnyResource> => ({
  name: "Name",
  kind: "name",
  sort: "name",
  cell: (row) => {
    const [name, href] = [<bdi key="name">{titleOf(row)}</bdi>, kind && linkTo(kind, row.id ?? titleOf(row))];
    return href && routes.get(href.split("/")[1] ?? "")?.[1] ? <a href={href}>{name}</a> : name;
  },
  ...more,
});

export const STATUS: Column<{ status: string }> = {
  name: "Status",
  sort: "status",
  cell: (it) => <State state={it.status} />,
};

export const CREATED: Column<{ created_at: string }> = {
  name: "Created",
  kind: "number wide",
  sort: "created_at",
  cell: (it) => <Ago at={it.created_at} />,
};

/** The name of a related resource. It is hidden on phones. */
export const relatedColumn = <T,>(
  name: string,
  kind: Kind,
  idOf: (row: T) => string | null | undefined,
): Column<T> => ({
  name,
  kind: "wide",
  cell: (row) => <Name kind={kind} id={idOf(row)} />,
});

/** The owner, for operators. */
export const projectColumn = (): Column<unknown> | false =>
  isOperator() && { ...relatedColumn("Project", "project", ownerOf), kind: "wider" };
