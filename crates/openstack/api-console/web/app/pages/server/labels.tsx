// The tags and the metadata of a server. Each change is one request, so it overwrites no other client's.

import { cli } from "../../lib/format";
import { post, put, remove } from "../../lib/http";
import { apiPath } from "../../lib/kinds";
import type { Server } from "../../lib/openstack";
import { nameColumn } from "../../parts/columns";
import { failure } from "../../parts/fixes";
import type { Job } from "../../parts/jobs";
import { LocalList } from "../../parts/list";

const TAG_LENGTH_MAX = 60;

const splitTags = (text = "") =>
  text
    .split(",")
    .map((it) => it.trim())
    .filter(Boolean);

function pathOf(server: Server, collection: string, name: string): string {
  // A browser resolves these segments, so the request would address the whole collection, or the server itself.
  if (name === "." || name === "..") throw failure(`A browser cannot address the name "${name}". Use the API for it.`);
  return `${apiPath("server", server.id)}/${collection}/${encodeURIComponent(name)}`;
}

function validateTags(text: string): string | false {
  const tags = splitTags(text);
  if (!tags.length) return "Enter a tag.";
  if (text.includes("/")) return "A tag cannot contain a slash.";
  return tags.some((it) => [...it].length > TAG_LENGTH_MAX) && `A tag has at most ${TAG_LENGTH_MAX} characters.`;
}

function Tags({ server }: { server: Server }) {
  const addition: Job = {
    label: "Add tags",
    fields: [{ name: "tags", label: "Tags", hint: "Separate several with commas.", validate: validateTags }],
    command: ({ tags }) => cli("server set", { tag: splitTags(tags) }, server.id),
    async run({ tags }) {
      for (const tag of splitTags(tags)) await put(pathOf(server, "tags", tag));
    },
    done: "Tags added.",
  };
  const removal = (tag: string): Job => ({
    label: "Remove",
    warning: "Tools that select servers by this tag no longer find this one.",
    removes: true,
    command: () => cli("server unset", { tag }, server.id),
    run: async () => remove(pathOf(server, "tags", tag)),
    done: "Tag removed.",
  });
  return (
    <LocalList
      title="Tags"
      noun="tag"
      rows={server.tags.map((name) => ({ name }))}
      create={addition}
      jobs={({ name }) => [removal(name)]}
      empty="The server has no tags."
      columns={[nameColumn(undefined, { name: "Tag" })]}
    />
  );
}

function Metadata({ server }: { server: Server }) {
  const setting = (known?: string): Job => ({
    label: known ? "Edit" : "Add metadata",
    submit: "Save",
    fields: [
      !known && {
        name: "key",
        label: "Key",
        validate: (key) => Object.hasOwn(server.metadata, key) && "This key exists. Edit it instead.",
      },
      { name: "value", label: "Value", optional: true, initial: known && server.metadata[known] },
    ],
    command: ({ key = known, value }) => cli("server set", { property: `${key}=${value}` }, server.id),
    run: ({ key = known, value }) =>
      post(`${apiPath("server", server.id)}/metadata`, { metadata: { [`${key}`]: value } }),
    done: "Metadata saved.",
  });
  const removal = (key: string): Job => ({
    label: "Remove",
    warning: "A setting that depends on this key, such as a backup schedule, ends too.",
    removes: true,
    command: () => cli("server unset", { property: key }, server.id),
    run: async () => remove(pathOf(server, "metadata", key)),
    done: "Metadata removed.",
  });
  return (
    <LocalList
      title="Metadata"
      noun="key"
      rows={Object.entries(server.metadata).map(([name, value]) => ({ name, value }))}
      create={setting()}
      jobs={({ name }) => [setting(name), removal(name)]}
      empty="The server has no metadata. Its guest can read the keys that you add."
      columns={[
        nameColumn(undefined, { name: "Key" }),
        { name: "Value", kind: "text", sort: "value", cell: (it) => <bdi>{it.value}</bdi> },
      ]}
    />
  );
}

export const Labels = ({ server }: { server: Server }) => (
  <>
    <Tags server={server} />
    <Metadata server={server} />
  </>
);
