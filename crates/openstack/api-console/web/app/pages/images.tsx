// The image list.

import { go, useQuery } from "../lib/address";
import { bytes, capital, quoted } from "../lib/format";
import { ApiError, get, image, post, remove, send } from "../lib/http";
import { useFetch } from "../lib/load";
import type { Image } from "../lib/openstack";
import { isOperator, mayChange, me } from "../lib/session";
import { type Job, JobButton, JobMenu } from "../parts/jobs";
import { Page, When } from "../parts/page";
import { matches, PAGE_ROWS, Paged, pageAfter, Search } from "../parts/table";
import { Ago, State } from "../parts/values";

/** Format, offset and magic number. */
const MAGIC_NUMBERS = [
  ["qcow2", 0, "QFI\xfb"],
  ["vmdk", 0, "KDMV"],
  ["vhdx", 0, "vhdxfile"],
  ["iso", 0x8001, "CD001"],
] as const;
const COMPRESSED = ["\x1f\x8b", "\xfd7zXZ", "\x28\xb5\x2f\xfd", "BZh", "PK\x03\x04"];

async function formatOf(file: File): Promise<string> {
  const head = new Uint8Array(await file.slice(0, 0x8010).arrayBuffer());
  const has = (at: number, mark: string) => [...mark].every((letter, more) => head[at + more] === letter.charCodeAt(0));
  if (COMPRESSED.some((mark) => has(0, mark))) throw new ApiError(400, "This file is compressed. Unpack it first.");
  return MAGIC_NUMBERS.find(([, at, mark]) => has(at, mark))?.[0] ?? "raw";
}

const upload: Job = {
  label: "Upload image",
  fields: [
    { name: "name", label: "Name" },
    {
      name: "file",
      label: "File",
      kind: "file",
      hint: "A cloud image, such as qcow2 or raw. Keep this tab open until the upload completes.",
    },
  ],
  command: ({ name }) => `openstack image create --disk-format qcow2 --file FILE -- ${quoted(name || "NAME")}`,
  async run({ name = "" }, file) {
    const disk_format = await formatOf(file as File);
    const { id } = await post<Image>(image("images"), { name: name.trim(), disk_format, container_format: "bare" });
    await send("PUT", image(`images/${id}/file`), file).catch(async (error) => {
      await remove(image(`images/${id}`));
      throw error;
    });
  },
  done: "The image is uploaded.",
};

const jobsOf = ({ id, name, status, owner }: Image): (Job | false)[] => [
  status === "active" && {
    label: "New server",
    command: () => `openstack server create --image ${id}`,
    run: async () => go(`/servers/new?image=${id}`),
    done: "",
  },
  (isOperator() || owner === me().project?.id) && {
    label: "Delete",
    subject: name || id,
    warning: "New servers cannot use this image. Existing ones keep running.",
    command: () => `openstack image delete ${id}`,
    run: () => remove(image(`images/${id}`)),
    done: "The image is deleted.",
  },
];

/** The image API matches only full names, so substrings are matched here. */
async function imagesWith(text: string, after: string | undefined): Promise<Image[]> {
  if (!text) return (await get<{ images: Image[] }>(image("images", pageAfter(after)))).images;
  const found: Image[] = [];
  for (let marker = after; ; ) {
    const { images, next } = await get<{ images: Image[]; next?: string }>(image("images", { limit: 1000, marker }));
    found.push(...images.filter((it) => matches(text, it.name, it.id)));
    if (!next || found.length > PAGE_ROWS) return found;
    marker = images.at(-1)?.id;
  }
}

export function Images() {
  const [{ q = "", after }] = useQuery();
  const loaded = useFetch(`${after} ${q}`, ["image"], () => imagesWith(q, after));
  return (
    <Page
      title="Images"
      command="openstack image list"
      actions={mayChange() && <JobButton job={upload} look="primary" />}
    >
      <div class="card">
        <search>
          <Search label="Name or id" />
        </search>
        <When loaded={loaded}>
          {(rows) => (
            <Paged
              label="Images"
              rows={rows}
              id={(it) => it.id}
              queryKey={loaded.key}
              empty={
                q ? "No image matches this search." : "There are no images yet. Upload a distribution's cloud image."
              }
              columns={[
                { name: "Name", kind: "name", cell: ({ id, name }) => <bdi>{name || id}</bdi> },
                { name: "State", cell: (it) => <State state={it.status} /> },
                { name: "Visibility", kind: "wide", cell: (it) => capital(it.visibility) },
                { name: "Format", kind: "wider", cell: (it) => it.disk_format },
                { name: "Size", kind: "number", cell: (it) => it.size !== null && bytes(it.size) },
                { name: "Age", kind: "number wide", cell: (it) => <Ago at={it.created_at} bare /> },
                mayChange() && {
                  name: "Actions",
                  kind: "tools",
                  cell: (it) => <JobMenu jobs={jobsOf(it)} subject={it.name || it.id} look="quiet" />,
                },
              ]}
            />
          )}
        </When>
      </div>
    </Page>
  );
}
