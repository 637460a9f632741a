// The user's SSH keys.

import { cli } from "../../lib/format";
import { compute, post, remove } from "../../lib/http";
import { useGet } from "../../lib/load";
import type { KeyPair } from "../../lib/openstack";
import { mayChange, me } from "../../lib/session";
import { nameColumn } from "../../parts/columns";
import type { Job } from "../../parts/jobs";
import { LocalList } from "../../parts/list";
import { NAME } from "../../parts/standard-jobs";

export const addKey: Job = {
  label: "Add key",
  anyRole: true,
  fields: [
    NAME,
    {
      name: "key",
      label: "Public key",
      kind: "lines",
      hint: "The content of a file like ~/.ssh/id_ed25519.pub.",
      validate: (key) => /PRIVATE KEY|^PuTTY-User-Key/.test(key) && "This is a private key. Paste the public one.",
    },
  ],
  command: ({ name }) => cli("keypair create --public-key ~/.ssh/id_ed25519.pub", {}, name),
  run: ({ name, key }) => post(compute("os-keypairs"), { keypair: { name, public_key: key } }),
  done: "Key added.",
};

const deleteKey = ({ name }: KeyPair): Job => ({
  label: "Delete",
  anyRole: true,
  removes: true,
  warning: "Existing servers keep the key. New servers cannot use it.",
  command: () => cli("keypair delete", {}, name),
  run: () => remove(compute(`os-keypairs/${encodeURIComponent(name)}`)),
  done: "Key deleted.",
});

export function Keys() {
  const loaded = useGet<{ keypairs: { keypair: KeyPair }[] }>(compute("os-keypairs"), ["key pair"]);
  return (
    <LocalList<KeyPair>
      title="Your SSH keys"
      noun="key"
      loaded={loaded}
      rows={loaded.value?.keypairs.map((it) => it.keypair)}
      create={(mayChange() || me().roles.length > 0) && addKey}
      jobs={(it) => [deleteKey(it)]}
      empty="There are no keys yet. Add one to log in to new servers."
      columns={[nameColumn(), { name: "Fingerprint", kind: "text wide", cell: (it) => <code>{it.fingerprint}</code> }]}
    />
  );
}
