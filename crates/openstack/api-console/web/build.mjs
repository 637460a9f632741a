// Builds the bundles and the list of third-party licences. Argument: the output directory [default: ../assets].

import { readdirSync, readFileSync, writeFileSync } from "node:fs";
import { basename } from "node:path";
import { build } from "esbuild";

const outdir = process.argv[2] ?? "../assets";
const options = { bundle: true, minify: true, format: "esm", target: ["es2022"], legalComments: "eof", outdir };
await build({ ...options, entryPoints: { screen: "guest/screen.ts", serial: "guest/serial.ts" } });

// The chunks' names change with their content, so they share one file. `app.css` has the styles of all of them.
const app = await build({ ...options, entryPoints: { app: "app/main.tsx" }, splitting: true, write: false });
const chunks = {};
for (const { path, text } of app.outputFiles) {
  const name = basename(path);
  if (name.startsWith("app.")) writeFileSync(path, text);
  else if (name.endsWith(".js")) chunks[name] = text;
}
writeFileSync(`${outdir}/chunks.json`, `${JSON.stringify(chunks, Object.keys(chunks).sort(), 1)}\n`);

const read = (path) => readFileSync(path, "utf8");
const licences = Object.entries(JSON.parse(read("package.json")).dependencies).map(([name, version]) => {
  const dir = `node_modules/${name}`;
  const texts = readdirSync(dir)
    .filter((file) => /^licen/i.test(file))
    .map((file) => read(`${dir}/${file}`).trim());
  return `${name} ${version}; its source is in the npm package of this name:\n\n${texts.join("\n\n")}\n`;
});
writeFileSync(`${outdir}/licences.txt`, licences.join(`\n${"-".repeat(72)}\n`));
