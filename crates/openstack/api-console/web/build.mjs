// Builds the bundles and the list of third-party licences. Argument: the output directory [default: ../assets].

import { readdirSync, readFileSync, writeFileSync } from "node:fs";
import { build } from "esbuild";

const outdir = process.argv[2] ?? "../assets";
await build({
  entryPoints: { app: "app/main.tsx", screen: "guest/screen.ts", serial: "guest/serial.ts" },
  bundle: true,
  minify: true,
  format: "esm",
  target: ["es2022"],
  legalComments: "eof",
  outdir,
});

const read = (path) => readFileSync(path, "utf8");
const licences = Object.entries(JSON.parse(read("package.json")).dependencies).map(([name, version]) => {
  const dir = `node_modules/${name}`;
  const texts = readdirSync(dir)
    .filter((file) => /^licen/i.test(file))
    .map((file) => read(`${dir}/${file}`).trim());
  return `${name} ${version}; its source is in the npm package of this name:\n\n${texts.join("\n\n")}\n`;
});
writeFileSync(`${outdir}/licences.txt`, licences.join(`\n${"-".repeat(72)}\n`));
