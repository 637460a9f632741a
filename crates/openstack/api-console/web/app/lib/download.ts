// Saving generated content as a file.

import { CSRF_HEADER, errorOf } from "./http";

/** A file from the cell. A link cannot fetch it, since the request needs a header. */
export async function fetchFile(path: string, method = "GET"): Promise<Blob> {
  const response = await fetch(path, { method, headers: CSRF_HEADER });
  if (!response.ok) throw await errorOf(response);
  return response.blob();
}

export function download(name: string, content: BlobPart, type: string): void {
  const href = URL.createObjectURL(new Blob([content], { type }));
  Object.assign(document.createElement("a"), { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), 10_000);
}
