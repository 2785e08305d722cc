/** Lets the options of a load name the parts of a JSON object, as in `address.zip`. A name may have dots itself. */
import { isObject } from "../../text/input.ts"
import { folded, indexIn, type Meaning, type Wanted } from "./Columns.ts"

type Json = Readonly<Record<string, unknown>>

/** Returns the rest of a path that leads into the part `name`. A name that is the whole path has precedence. */
const restOf = (path: string, name: string, json: Json): string | undefined => {
  const [steps, length] = [path.split("."), name.split(".").length]
  const leadsInto = steps.length > length && folded(steps.slice(0, length).join(".")) === folded(name)
  return leadsInto && !Object.hasOwn(json, path) ? steps.slice(length).join(".") : undefined
}

/** Removes the part at a path, also from each element of an array. With `newName`, it keeps it under that name. */
const move = (json: unknown, path: string, newName?: string): boolean => {
  if (Array.isArray(json)) return json.filter((element) => move(element, path, newName)).length > 0
  if (!isObject(json)) return false
  const names = Object.keys(json)
  const own = names[indexIn(names, path)]
  if (own === undefined) return moveBelow(json, path, newName)
  const value = json[own]
  Reflect.deleteProperty(json, own)
  if (newName !== undefined) Object.defineProperty(json, newName, { value, enumerable: true, configurable: true })
  return true
}

/** Returns whether the path was found. */
const moveBelow = (json: Json, path: string, newName?: string): boolean =>
  Object.keys(json).filter((name) => {
    const rest = restOf(path, name, json)
    return rest !== undefined && move(json[name], rest, newName)
  }).length > 0

/** An object into which one of `paths` leads has a column for each of its names. */
const columnsIn = (json: Json, paths: ReadonlyArray<string>, above: ReadonlyArray<string>): Array<Part> =>
  Object.entries(json).flatMap(([name, input]) => {
    const steps = [...above, name]
    const rests = paths.flatMap((path) => restOf(path, name, json) ?? [])
    if (rests.length > 0 && isObject(input) && Object.keys(input).length > 0) return columnsIn(input, rests, steps)
    return { input, name: steps.join("."), ...(above.length > 0 && { steps }) }
  })

type Part = Meaning & { readonly input: unknown }

/** Returns a function that divides an object into columns, and may change it. `undefined` if no option has a path. */
export const partsBy = ({ found, ignore, key, rename }: Wanted): ((json: Json) => ReadonlyArray<Part>) | undefined => {
  const isPath = (name: string) => name.includes(".")
  const [ignored, paths] = [ignore.filter(isPath), [...key, ...rename.flat()].filter(isPath)]
  if (ignored.length + paths.length === 0) return undefined
  // Only such a rename can reach into an array, whose elements are no columns.
  const parentOf = (path: string) => path.slice(0, path.lastIndexOf(".") + 1)
  const inPlace = rename.filter(([from, to]) => isPath(from) && parentOf(from) === parentOf(to) && !key.includes(from))
  return (json) => {
    for (const path of ignored) if (!key.includes(path) && moveBelow(json, path)) found.add(path)
    for (const [from, to] of inPlace) moveBelow(json, from, to.slice(parentOf(to).length))
    return columnsIn(json, paths, [])
  }
}
