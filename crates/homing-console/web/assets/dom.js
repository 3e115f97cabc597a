// Builds and updates DOM nodes. Text is only ever inserted as text.

/**
 * @param {string} tag
 * @param {string} className
 * @param {...(Node | string)} children
 */
export function element(tag, className, ...children) {
  const node = document.createElement(tag);
  node.className = className;
  node.append(...children);
  return node;
}

/** @type {(tone: string, title: string, text: string) => HTMLElement} */
export const callout = (tone, title, text) =>
  element("div", `callout ${tone}`, element("strong", "", title), element("p", "", text));

/**
 * Fetches and parses one of the console's pages.
 * @param {string | URL} url
 * @param {RequestInit} [options]
 */
export async function fetchPage(url, options) {
  const response = await fetch(url, options);
  return new DOMParser().parseFromString(await response.text(), "text/html");
}

/**
 * Makes `node` look like `fresh` while preserving focus, scroll positions and user input.
 * Elements with `data-keep` belong to another module and are left alone.
 * @param {Node} node
 * @param {Node} fresh
 */
export function morph(node, fresh) {
  if (node.isEqualNode(fresh)) return;
  if (!(node instanceof Element && fresh instanceof Element)) {
    node.nodeValue = fresh.nodeValue;
  } else if (!node.hasAttribute("data-keep")) {
    morphAttributes(node, fresh);
    morphChildren(node, fresh);
  }
}

/** @type {(node: Element, fresh: Element) => void} */
function morphAttributes(node, fresh) {
  for (const name of new Set([...node.getAttributeNames(), ...fresh.getAttributeNames()])) {
    const value = fresh.getAttribute(name);
    if (name === "open" || value === node.getAttribute(name)) continue;
    if (value === null) node.removeAttribute(name);
    else node.setAttribute(name, value);
  }
}

/**
 * Tells which nodes are the same. A choice never turns into another, since the user may have made it.
 * @param {Node} node
 */
function key(node) {
  const isChoice = node instanceof Element && node.matches("option, [type=checkbox], [type=radio]");
  return [node.nodeName, node instanceof Element && node.id, isChoice && node.getAttribute("value")].join();
}

/** @type {(parent: Element, fresh: Element) => void} */
function morphChildren(parent, fresh) {
  const unused = [...parent.childNodes];
  const children = [...fresh.childNodes].map((wanted) => {
    const position = unused.findIndex((node) => key(node) === key(wanted));
    if (position < 0) return wanted.cloneNode(true);
    const [node] = unused.splice(position, 1);
    morph(node, wanted);
    return node;
  });
  setChildren(parent, children);
}

/**
 * Replaces the children without detaching those that stay, which would lose the focus.
 * @type {(parent: Element, children: Node[]) => void}
 */
export function setChildren(parent, children) {
  const wanted = new Set(children);
  for (const node of [...parent.childNodes]) {
    if (!wanted.has(node)) node.remove();
  }
  let next = parent.firstChild;
  for (const node of children) {
    if (node === next) next = next.nextSibling;
    else parent.insertBefore(node, next);
  }
}
