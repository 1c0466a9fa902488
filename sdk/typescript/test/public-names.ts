// Prints the public names of the library with their members, for the comparison with the last
// release.

import { checker, exportsOf, isPublic } from './exports.js';

for (const exported of [...exportsOf('index'), ...exportsOf('testing')]) {
  console.log(exported.name);
  const type = checker.getDeclaredTypeOfSymbol(exported);
  for (const member of (type.isUnion() ? type.types : [type]).flatMap((part) => part.getProperties()).filter(isPublic)) {
    console.log(`${exported.name}.${checker.symbolToString(member)}`);
  }
}
