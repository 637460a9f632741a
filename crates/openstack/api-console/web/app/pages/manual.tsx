// The manual of the installed release. Its Markdown becomes elements, never markup, which the console's policy forbids.

import { Lexer, type MarkedToken, type Token } from "marked";
import { type ComponentChildren, createElement } from "preact";
import { useEffect } from "preact/hooks";
import { useQuery } from "../lib/address";
import { errorOf } from "../lib/http";
import { useFetch } from "../lib/load";
import { Page, When } from "../parts/page";
import "../style/manual.css";

const FILES = "/console/manual/";
const INDEX = "README.md";

/** The page that is being rendered. */
interface Context {
  path: string;
  /** How often each anchor has occurred. */
  anchors: Map<string, number>;
}

/** The path of a relative link's target in the manual, unless it is outside. */
function resolve(href: string, from: string): string | undefined {
  const base = location.origin + FILES;
  const target = URL.canParse(href, base) ? new URL(href, base + from).href : "";
  return target.startsWith(base) ? target.slice(base.length) : undefined;
}

/** The anchor that GitHub gives a heading. */
function makeAnchor(heading: string, { anchors }: Context): string {
  const anchor = heading
    .toLowerCase()
    .replace(/[^\p{L}\p{N}_ -]/gu, "")
    .replaceAll(" ", "-");
  const earlier = anchors.get(anchor) ?? 0;
  anchors.set(anchor, earlier + 1);
  return earlier ? `${anchor}-${earlier}` : anchor;
}

function renderLink(href: string, content: ComponentChildren, context: Context): ComponentChildren {
  if (href.startsWith("#") || /^https?:/.test(href)) return <a href={href}>{content}</a>;
  const target = resolve(href, context.path);
  // Source files are not installed.
  return target?.includes(".md") ? <a href={`/manual?page=${target}`}>{content}</a> : content;
}

/** Wide content scrolls by itself, which needs the focus for the keyboard. */
const renderScrolling = (tag: "pre" | "div", content: ComponentChildren) =>
  createElement(tag, { class: "scrolls", tabIndex: 0 }, content);

function renderToken(token: MarkedToken, context: Context): ComponentChildren {
  const render = (tokens: Token[] = []) => tokens.map((it) => renderToken(it as MarkedToken, context));
  switch (token.type) {
    case "heading":
      return createElement(`h${token.depth}`, { id: makeAnchor(token.text, context) }, render(token.tokens));
    case "paragraph":
      return <p>{render(token.tokens)}</p>;
    case "blockquote":
    case "strong":
    case "em":
    case "del":
      return createElement(token.type, {}, render(token.tokens));
    case "br":
    case "hr":
      return createElement(token.type, {});
    case "list":
      return token.ordered ? (
        <ol start={Number(token.start)}>{render(token.items)}</ol>
      ) : (
        <ul>{render(token.items)}</ul>
      );
    case "list_item":
      return <li>{render(token.tokens)}</li>;
    case "code":
      return renderScrolling("pre", token.text);
    case "codespan":
      return <code>{token.text}</code>;
    case "link":
      return renderLink(token.href, render(token.tokens), context);
    case "image":
      return <img src={FILES + resolve(token.href, context.path)} alt={token.text} />;
    case "table": {
      const renderRow = (cells: typeof token.header) => (
        <tr>{cells.map((it) => createElement(it.header && it.text ? "th" : "td", {}, render(it.tokens)))}</tr>
      );
      return renderScrolling(
        "div",
        <table>
          <thead>{renderRow(token.header)}</thead>
          <tbody>{token.rows.map(renderRow)}</tbody>
        </table>,
      );
    }
    case "text":
      return token.tokens ? render(token.tokens) : token.text;
    case "escape":
      return token.text;
    // Apart from comments and line breaks, this is a placeholder such as <NAME>.
    case "html":
      return token.text === "<br>" ? <br /> : !token.text.startsWith("<!--") && token.text;
    default:
      return null;
  }
}

async function loadPage(path: string) {
  const response = await fetch(FILES + path);
  if (!response.ok) throw await errorOf(response);
  const tokens = Lexer.lex(await response.text()) as MarkedToken[];
  const title = tokens.find((it) => it.type === "heading");
  const context = { path, anchors: new Map<string, number>() };
  return {
    title: title?.text.replaceAll("`", ""),
    content: tokens.filter((it) => it !== title).map((it) => renderToken(it, context)),
  };
}

export function Manual() {
  const [{ page }] = useQuery();
  // A link from elsewhere must not make this page fetch another route.
  const path = resolve(page || INDEX, "") ?? INDEX;
  const loaded = useFetch(path, [], () => loadPage(path));
  // The heading did not exist when the browser looked for it.
  useEffect(() => {
    document.getElementById(location.hash.slice(1))?.scrollIntoView();
  }, [loaded.key]);
  return (
    <Page title={loaded.value?.title ?? "Manual"} command="" {...(path !== INDEX && { within: ["Manual", "/manual"] })}>
      <When loaded={loaded}>
        {({ content }) => (
          <article key={loaded.key} class="manual">
            {content}
          </article>
        )}
      </When>
    </Page>
  );
}
