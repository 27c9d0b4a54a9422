// Making and updating elements. Every string becomes text, and passes through printable.

export const byId = (id) => document.getElementById(id);

// Control characters, and those that are invisible or change the direction of text.
const unprintable = /[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu;

// printable writes the bytes of such characters as \xNN, as attune top does.
function printable(text) {
  const escape = (byte) => `\\x${byte.toString(16).padStart(2, "0")}`;
  return text.replace(unprintable, (c) => Array.from(new TextEncoder().encode(c), escape).join(""));
}

// nodes flattens children, and leaves out false, null and undefined, so that callers can write conditions.
function nodes(children) {
  return children.flat(Infinity)
    .filter((child) => child !== false && child !== null && child !== undefined && child !== "")
    .map((child) => (child instanceof Node ? child : document.createTextNode(printable(String(child)))));
}

function filled(e, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (value !== undefined) e.setAttribute(name, printable(String(value)));
  }
  e.append(...nodes(children));
  return e;
}

export const element = (name, attributes, ...children) => filled(document.createElement(name), attributes, children);
export const svg = (name, attributes, ...children) => filled(document.createElementNS("http://www.w3.org/2000/svg", name), attributes, children);

// update gives the element with that id these children. It changes only what differs, so that the focus, a
// selection and the position of a screen reader survive. Children are matched by position, or by data-id.
export function update(id, ...children) {
  patchChildren(byId(id), nodes(children));
}

function patchChildren(parent, wanted) {
  wanted.forEach((fresh, i) => {
    const here = parent.childNodes[i] ?? null;
    const id = fresh.dataset?.id;
    const old = id === undefined ? here : [...parent.childNodes].slice(i).find((child) => child.dataset?.id === id);
    if (old?.nodeName !== fresh.nodeName) {
      parent.insertBefore(fresh, here);
      return;
    }
    if (old !== here) parent.insertBefore(old, here);
    patch(old, fresh);
  });
  while (parent.childNodes.length > wanted.length) parent.lastChild.remove();
}

function patch(old, fresh) {
  if (old.nodeType === Node.TEXT_NODE) {
    if (old.data !== fresh.data) old.data = fresh.data;
    return;
  }
  for (const name of old.getAttributeNames()) {
    if (name !== "open" && !fresh.hasAttribute(name)) old.removeAttribute(name); // open is the user's choice
  }
  for (const { name, value } of fresh.attributes) {
    if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
  patchChildren(old, [...fresh.childNodes]);
}

// A column has its head, the class of the head and of all its cells, and a function from a row to a cell.
export const column = (head, cell, kind) => ({ head, cell, kind });
export const numbers = (head, cell) => column(head, cell, "number");

// table has a row for each of rows, which the first column names. It scrolls sideways if it does not fit.
export function table(caption, columns, rows, { empty = "None.", attributes = () => ({}), captioned = true } = {}) {
  const cell = (row, c, i) => element(i === 0 ? "th" : "td", { class: c.kind, scope: i === 0 ? "row" : undefined }, c.cell(row));
  return element("div", { class: "scroll" }, element("table", {},
    element("caption", { class: captioned ? undefined : "unseen" }, caption),
    element("thead", {}, element("tr", {}, columns.map((c) => element("th", { scope: "col", class: c.kind }, c.head)))),
    element("tbody", {}, rows.map((row) => element("tr", attributes(row), columns.map((c, i) => cell(row, c, i)))),
      rows.length === 0 && element("tr", {}, element("td", { colspan: columns.length, class: "faint" }, empty)))));
}

// bar draws a share from 0 to 1. The number stands beside it.
export function bar(share) {
  const width = `${(100 * Math.min(share || 0, 1)).toFixed(1)}%`;
  return svg("svg", { class: "bar", "aria-hidden": "true" }, svg("rect", { width, height: "100%" }));
}

// key shows a key or a prefix. Letters that are written from right to left do not reorder its neighbours.
export const key = (text) => element("bdi", { class: "key", dir: "ltr" }, text);

// keyspace names a keyspace by its prefix.
export const keyspace = (prefix) => (prefix ? key(prefix) : "all other keys");

// Each state has a mark and a word; the colour only repeats them.
export const marks = { good: "✓", fair: "!", bad: "✕", faint: "–" };
export const marked = (kind, word) => element("strong", { class: kind }, `${marks[kind]}\u00a0${word}`);

// guide links to the runbook of an alert.
export const guide = (alert) => element("a", { href: `https://github.com/attunekv/attune/blob/HEAD/docs/reference/alerts.md#alert-${alert}` }, "What to do");
