// Compares the package's declarations with public-names.txt, which may only grow.
//
// Each member, parameter and known value has a line, so adding one changes no other line.

import assert from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";
import { after, test } from "node:test";
import { fileURLToPath } from "node:url";
import * as values from "homing";
import * as ts from "typescript/ast";
import { API, type NodeHandle, SymbolFlags } from "typescript/sync";

const FILE = new URL("../public-names.txt", import.meta.url);
const DIST = fileURLToPath(new URL("../dist/", import.meta.url));
/** The input of an operation that has no parameters yet. */
const NO_INPUT = "Record<string, never>";

const api = new API();
after(() => api.close());
const program = api.createProgram([`${DIST}index.d.ts`], { lib: ["lib.es5.d.ts"], types: [] });
const checker = program.getProject().checker;

function text(node: ts.Node): string {
  return node.getText().replace(/\s+/g, " ");
}

function resolve(handle: NodeHandle): ts.Node {
  return handle.resolve() ?? assert.fail(`cannot find a declaration in ${handle.path}`);
}

function* exported(path: string, file: ts.SourceFile): Iterable<string> {
  for (const symbol of checker.getExportsOfModule(checker.getSymbolAtLocation(file) ?? assert.fail(path))) {
    const original = symbol.flags & SymbolFlags.Alias ? checker.getAliasedSymbol(symbol) : symbol;
    for (const node of original.declarations.map(resolve)) yield* describe(`${path}.${symbol.name}`, node);
  }
}

/** Includes inherited members, but not those of Node's classes. */
function* members(path: string, owner: ts.Node): Iterable<string> {
  for (const { name, flags, declarations } of checker.getTypeAtLocation(owner).getProperties()) {
    if (/^[#_]/.test(name)) continue;
    const member = `${path}.${name}${flags & SymbolFlags.Optional ? "?" : ""}`;
    for (const node of declarations.map(resolve)) {
      if (node.getSourceFile().fileName.startsWith(DIST)) yield* describe(member, node);
    }
  }
}

/** Numbers the parameters, because callers do not see their names. */
function* signature(path: string, node: ts.SignatureDeclaration): Iterable<string> {
  for (const [index, { dotDotDotToken, questionToken, type }] of node.parameters.entries()) {
    yield* describe(`${path}(${dotDotDotToken ? "..." : ""}${index}${questionToken ? "?" : ""})`, type);
  }
  yield* describe(`${path}()`, node.type);
}

function* describe(path: string, node: ts.Node | undefined): Iterable<string> {
  if (!node) {
    yield path;
  } else if (ts.isSourceFile(node)) {
    yield* exported(path, node);
  } else if (ts.isClassDeclaration(node) || ts.isInterfaceDeclaration(node)) {
    const lines = [...members(path, node)];
    yield* lines.length > 0 ? lines : [path];
    for (const clause of node.heritageClauses ?? []) yield `${path} ${text(clause)}`;
    const create = node.members.find((member) => ts.isConstructorDeclaration(member));
    if (create && node.name && node.name.text in values) yield* describe(`${path}.constructor`, create);
  } else if (
    ts.isTypeAliasDeclaration(node) ||
    ts.isPropertySignatureDeclaration(node) ||
    ts.isPropertyDeclaration(node)
  ) {
    yield* describe(path, node.type);
  } else if (ts.isSignatureDeclaration(node)) {
    yield* signature(path, node);
  } else if (ts.isIntersectionTypeNode(node)) {
    for (const part of node.types) yield* describe(path, part);
  } else if (ts.isTypeAliasDeclaration(node.parent) || /^homing\.Feeds\.\w+\.event$/.test(path)) {
    // An enumeration may gain values, and a feed may gain events.
    for (const variant of ts.isUnionTypeNode(node) ? node.types : [node]) yield `${path}: ${text(variant)}`;
  } else if (ts.isTypeLiteralNode(node) && !node.members.some(ts.isIndexSignatureDeclaration)) {
    yield* members(path, node);
  } else if (text(node) !== NO_INPUT) {
    yield `${path}: ${text(node)}`;
  }
}

test("public names are kept and listed", () => {
  const current = new Set(describe("homing", program.getSourceFile(`${DIST}index.d.ts`)));
  for (const name of Object.keys(values)) current.add(`homing.${name} is a value`);
  const promised = new Set(readFileSync(FILE, "utf8").split("\n").filter(Boolean));
  const lost = [...promised].filter((line) => !current.has(line));
  assert(lost.length === 0, `these were removed or changed, which breaks programs:\n${lost.join("\n")}`);
  if (process.env.HOMING_UPDATE_GOLDEN) return writeFileSync(FILE, `${[...current].sort().join("\n")}\n`);
  const added = [...current].filter((line) => !promised.has(line));
  assert(
    added.length === 0,
    `list these with \`HOMING_UPDATE_GOLDEN=1 npm run names\`:\n${added.join("\n")}`,
  );
});
