// Prints the public names of the library with their members, for the comparison with released
// versions.

import assert from 'node:assert/strict';
import { fileURLToPath } from 'node:url';
import ts from 'typescript';

const index = fileURLToPath(new URL('../../src/index.ts', import.meta.url));
const program = ts.createProgram([index], { module: ts.ModuleKind.NodeNext, strict: true });
const checker = program.getTypeChecker();
const source = program.getSourceFile(index);
const library = source && checker.getSymbolAtLocation(source);
assert.ok(library);

function isPublic(member: ts.Symbol): boolean {
  const declaration = member.declarations?.[0];
  return declaration !== undefined && !member.name.startsWith('#')
    && !declaration.getSourceFile().fileName.includes('/node_modules/')
    && !(ts.getCombinedModifierFlags(declaration) & ts.ModifierFlags.NonPublicAccessibilityModifier)
    && !member.getJsDocTags().some(({ name }) => name === 'internal');
}

for (const exported of checker.getExportsOfModule(library)) {
  console.log(exported.name);
  const type = checker.getDeclaredTypeOfSymbol(checker.getAliasedSymbol(exported));
  for (const member of (type.isUnion() ? type.types : [type]).flatMap((part) => part.getProperties()).filter(isPublic)) {
    console.log(`${exported.name}.${checker.symbolToString(member)}`);
  }
}
