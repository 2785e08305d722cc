/** What `weft load` makes of columns: nulls, types, numbered rows, paths, and the fields that have no column. */
import { Effect, Option, Redacted, Schema as S, SchemaGetter } from "effect"
import { describe, expect, it } from "vitest"
import { DMap } from "@weft/domain"
import { loading } from "../support/loading.ts"

const mapOf = (value: S.Codec<any, any>) => DMap.make("rows", { key: S.String, value })
const valuesOf = (entries: ReadonlyArray<readonly [unknown, unknown]>) => entries.map(([, value]) => value)

describe("--overwrite", () => {
  it("keeps the fields that have no column, unless the whole value is meant", async () => {
    const { loaded, on, refused } = loading()
    const to = S.optionalKey(S.Struct({ city: S.String, floor: S.optionalKey(S.Int) }))
    const optional = { note: S.optionalKey(S.String), pin: S.optionalKey(S.Redacted(S.String)), to }
    const map = mapOf(S.Struct({ name: S.String, price: S.Finite, ...optional, at: S.optionalKey(S.DateFromMillis) }))
    const tea = {
      name: "tea",
      price: 3,
      note: "n",
      pin: Redacted.make("1"),
      to: { city: "Graz", floor: 2 },
      at: new Date(5)
    }
    const after = async (content: string, flag = "--overwrite") => {
      await on(map.set("a", tea))
      return (await loaded(map, content, flag))[0]![1]
    }
    const changed = await after("key;price;note;to.floor\na;3,5;;")
    expect(changed).toEqual({ name: "tea", price: 3.5, pin: tea.pin, to: { city: "Graz" }, at: tea.at })
    expect(Redacted.value(changed.pin)).toBe("1")
    expect(await after("key,to.city,to.floor\na,,")).not.toHaveProperty("to")
    expect(await refused(map, "key,price\na,4\nb,5", "--overwrite")).toMatch(/^Line 3: Its key is new, .* for "name"/)
    expect(await after("key,name,price\na,x,1", "--replace")).toEqual({ name: "x", price: 1 })
    expect(await after('{"key":"a","name":"x","price":1}')).toEqual({ name: "x", price: 1 })
    expect(await refused(map, "key,price\na,4", "--replace")).toContain('no column for "name"')
  })

  it("keeps the other names of a value without a Schema, but not beside a column `value`", async () => {
    const { loaded, on } = loading()
    const map = mapOf(S.Json)
    await on(map.set("a", { x: 1, y: [2], z: 3 }))
    expect(valuesOf(await loaded(map, "key,x,z\na,5,", "--overwrite"))).toEqual([{ x: 5, y: [2] }])
    expect(valuesOf(await loaded(map, 'key,value\na,"{""x"":6}"', "--overwrite"))).toEqual([{ x: 6 }])
  })

  it("keeps the types of a value without a Schema, and adds no name beside a nested one", async () => {
    const { loaded, on, refused } = loading()
    const map = mapOf(S.Json)
    const to = { city: "Graz" }
    await on(map.set("a", { zip: "10115", v: "1.5", is: "true", n: "n/a", m: 5, to }))
    expect(valuesOf(await loaded(map, "key,zip,v,is,n,m\na,10117,1.6,true,1,5\nb,20095,,,2,x", "--overwrite"))).toEqual(
      [
        { zip: "10117", v: "1.6", is: "true", n: 1, m: 5, to },
        { zip: "20095", n: 2, m: "x" }
      ]
    )
    expect(await refused(map, "key,to.city\na,Wien", "--overwrite")).toContain("JSON in one column")
  })

  it("keeps the rest of a struct", async () => {
    const { loaded, on } = loading()
    const Open = S.StructWithRest(S.Struct({ n: S.Array(S.Int) }), [S.Record(S.String, S.Array(S.Int))])
    const [top, inner] = [mapOf(Open), DMap.make("inner", { key: S.String, value: S.Struct({ in: Open }) })]
    await on(Effect.andThen(top.set("a", { n: [1], x: [2] }), inner.set("a", { in: { n: [1], x: [2] } })))
    expect(await loaded(top, "key,n\na,[5]", "--overwrite")).toEqual([["a", { n: [5], x: [2] }]])
    expect(await loaded(inner, "key,in.n\na,[5]", "--overwrite")).toEqual([["a", { in: { n: [5], x: [2] } }]])
  })

  it.each([[[]], [["--decoded"]]])("keeps a field whose Schema has code: %j", async (flags) => {
    const { loaded, module, on } = loading()
    const flip = SchemaGetter.transformEffect((text: string) =>
      Effect.as(Effect.yieldNow, text.split("").reverse().join(""))
    )
    const map = mapOf(S.Struct({ n: S.Int, code: S.String.pipe(S.decodeTo(S.String, { decode: flip, encode: flip })) }))
    await on(map.set("a", { n: 1, code: "abc" }))
    expect(await loaded(map, "key,n\na,2", "--overwrite", ...module(map), ...flags)).toEqual([
      ["a", { n: 2, code: "abc" }]
    ])
  })

  it("replaces the member of a union that a row changes", async () => {
    const { loaded, on } = loading()
    const note = S.optionalKey(S.String)
    const Pay = S.Union([S.TaggedStruct("Card", { last: S.Int, note }), S.TaggedStruct("Cash", { note })])
    const map = mapOf(S.Struct({ pay: S.Option(Pay), n: S.Int }))
    const old = { pay: Option.some({ _tag: "Card", last: 1, note: "n" }), n: 1 }
    await on(
      map.setMany([
        ["a", old],
        ["b", old]
      ])
    )
    const content = "key,pay._tag,pay.last\na,card,2\nb,Cash,"
    expect(valuesOf(await loaded(map, content, "--overwrite"))).toEqual([
      { pay: Option.some({ _tag: "Card", last: 2, note: "n" }), n: 1 },
      { pay: Option.some({ _tag: "Cash" }), n: 1 }
    ])
  })

  it("keeps the secrets that an export has masked, if it is plain where they belong", async () => {
    const { loaded, on, refused, weft } = loading()
    const Card = S.Struct({ bank: S.String, pin: S.Redacted(S.String) })
    const map = mapOf(S.Struct({ main: Card, all: S.Array(Card), token: S.Redacted(S.String) }))
    const card = (bank: string) => ({ bank, pin: Redacted.make(`pin ${bank}`) })
    await on(map.set("a", { main: card("x"), all: [card("y"), card("z")], token: Redacted.make("t") }))
    const { printed } = await weft("query", "SELECT * FROM rows", "--csv")
    expect(printed).not.toContain("pin x")
    expect(await refused(map, printed.replace('"y"', '"w"'), "--overwrite")).toContain("--reveal")
    const { all, main, token } = (await loaded(map, printed.replace('"x"', '"w"'), "--overwrite"))[0]![1]
    expect([main.bank, ...[main.pin, all[1].pin, token].map(Redacted.value)]).toEqual(["w", "pin x", "pin z", "t"])
  })
})

it("reads a database's marker for nothing, and asks where it may be text", async () => {
  const { declare, loaded, refused } = loading()
  const map = mapOf(S.Struct({ n: S.optionalKey(S.Int), text: S.NullOr(S.String), code: S.String }))
  await declare(map, "", { text: null, code: "" })
  const read = async (rows: string, ...flags: Array<string>) =>
    valuesOf(await loaded(map, `key,n,text,code\n${rows}`, "--overwrite", ...flags))
  expect(await read('a,NULL,\\N,NA\nb,\\N,"NULL","\\N"\nc,null,"null",')).toEqual([
    { text: null, code: "NA" },
    { text: "NULL", code: "\\N" },
    { text: "null", code: "" }
  ])
  expect(await refused(map, "key,n,text,code\nd,1,NULL,x\ne,1,x,\\N")).toMatch(
    /^Line 2, column text: .*--null NULL.*\nLine 3, column code: .*a value is needed/
  )
  expect((await read('a,1,NULL,"NULL"', "--null", "NULL"))[0]).toEqual({ n: 1, text: null, code: "NULL" })
  expect((await read("a,1,NULL,\\N", "--null", ""))[0]).toEqual({ n: 1, text: "NULL", code: "\\N" })
  expect(await refused(map, "key,n,text,code\nd,NA,x,y")).toContain("--null 'NA'")
  expect((await read("a,NA,NA,NA", "--null", "n=NA"))[0]).toEqual({ text: "NA", code: "NA" })
  expect(await refused(map, "key,text,code\nd,x,y", "--null", "m=NA")).toContain('no column "m" for --null')
})

it("gives a column without a Schema one type, wherever the telling cell is", async () => {
  const { declare, loaded, refused } = loading()
  const map = mapOf(S.Json)
  await declare(map, "", 0)
  const early = Array.from({ length: 200 }, (_, i) => `b${i};32,38;75001;true;1;1;7;${"x".repeat(500)}`)
  const content = [
    "key;price;zip;is;mixed;long;phone;note",
    ...early,
    "a;1.051,30;01067;FALSE;true;9007199254740993;555 123 456;"
  ]
  const [last, first] = valuesOf(await loaded(map, content.join("\n")))
  expect(first).toMatchObject({ price: 32.38, zip: "75001", is: true, mixed: "1", long: "1", phone: "7" })
  expect(last).toEqual({
    price: 1051.3,
    zip: "01067",
    is: false,
    mixed: "true",
    long: "9007199254740993",
    phone: "555 123 456"
  })
  expect(await refused(map, "key,n\nc,1.000\nd,2.500")).toContain("--decimal")
})

const Note = S.Struct({ s: S.NullOr(S.String), n: S.optionalKey(S.Int) })
const filler = (row: (i: number) => string) =>
  Array.from({ length: 9 }, (_, i) => row(i).replace("@", "x".repeat(20_000))).join("\n")

/** The first values, or a part of the refusal. */
it.each<[string, S.Codec<any, any>, string, string, ReadonlyArray<unknown> | string]>([
  ["lists", S.Json, 'key,v\na,7\nb,"1,2"', "", [{ v: "7" }, { v: "1,2" }]],
  ["long lists", S.Json, "key;v\na;101,102,103", "", [{ v: "101,102,103" }]],
  ["no lists", S.Json, 'key,v\na,"1,2"\nb,"1,05"', "", [{ v: 1.2 }, { v: 1.05 }]],
  ["no lists, by option", S.Json, 'key,v\na,"1,2"', "--decimal comma", [{ v: 1.2 }]],
  ["two separators", S.Json, "key;v\na;1,5\nb;2.5", "", [{ v: "1,5" }, { v: "2.5" }]],
  ["versions", S.Json, "key,v\na,1.1\nb,1.10", "", "a version"],
  ["NULL beside a marker", Note, "key,s,n\na,NULL,NA", "--null NA", "--null NULL"],
  ["\\N beside a marker", Note, "key,s,n\na,\\N,NA", "--null NA", [{ s: null }]],
  ["quotes around all", Note, '"key","s","n"\n"a","NA","NA"\n"b","",""', "--null NA", [{ s: null }, { s: "" }]],
  [
    "quotes around text",
    Note,
    `"key","s","n"\n"a","NA","NA"\n${filler((i) => `"b${i}","@",""`)}\n"c",NA,1`,
    "--null NA",
    [{ s: "NA" }]
  ],
  ["escapes", Note, `key\ts\na\tx\\ny\n${filler((i) => `b${i}\t@`)}\nc\t\\N`, "", "Line 2, column s: Its backslash"],
  ["no escapes", Note, "key\ts\na\tC:\\new", "", [{ s: "C:\\new" }]],
  ["no escapes in CSV", Note, "key,s\na,C:\\new\nb,\\N", "", [{ s: "C:\\new" }]],
  ["no escapes, by option", Note, "key\ts\na\tC:\\new\nb\t\\N", "--null \\N", [{ s: "C:\\new" }, { s: null }]],
  ["an empty key", Note, 'key,s\n"",x', "", [{ s: "x" }]],
  ["names like a query's", Note, "key,n,s_date,s_number\na,1,2025-01-31,", "", 'no column for "s"'],
  ["a name like a query's", S.Json, "key,_partition,v\na,p,1", "", [{ _partition: "p", v: 1 }]],
  ["a misspelt --ignore", S.Json, "key,a,pw\na,1,x", "--ignore a,pv", 'has no "pv"'],
  ["a misspelt path", S.Json, '{"key":"a","u":{"pw":1}}', "--ignore u.pv", 'has no "u.pv"'],
  ["--ignore in another case", S.Json, "key,a,pw\na,1,x", "--ignore PW", [{ a: 1 }]],
  ["the index of pandas", S.Json, ",price\n0,1.5\n1,2.5", "--number-rows", [{ price: 1.5 }, { price: 2.5 }]],
  ["a title", S.Json, "Report\na,b\n\nx,1", "--number-rows", [{ a: "x", b: 1 }]],
  ["a padded title", S.Json, "Report,,\na,b,c\nx,y,z", "--number-rows", [{ a: "x", b: "y", c: "z" }]],
  ["years below a title", S.Json, "Report\n\na,2025\nx,1", "--number-rows", [{ a: "x", 2025: 1 }]],
  ["a short header", S.Json, "a,b\nr1,1,2\nr2,3,4", "--number-rows", "--header-line"],
  ["no header", S.Json, "1,2\n3,4", "--number-rows", "--header-line"],
  ["a title or a header", S.Json, "name\nDoe, John\nRoe, Jane", "--number-rows", "--header-line"],
  ["a given header", S.Json, "x,y\na,b\nc,d", "--number-rows --header-line 2", [{ a: "c", b: "d" }]]
])("reads or refuses %s", async (_, value, content, flags, expected) => {
  const { declare, loaded, refused } = loading()
  const [map, options] = [mapOf(value), flags.match(/\S+/g) ?? []]
  await declare(map, "", { s: null })
  if (typeof expected === "string") expect(await refused(map, content, ...options)).toContain(expected)
  else expect(valuesOf(await loaded(map, content, ...options)).slice(0, expected.length)).toEqual(expected)
})

it("numbers the rows of a file without a unique column", async () => {
  const { load, on } = loading()
  const map = DMap.make("bookings", { key: S.Int, value: S.Json })
  const content = 'Account;DE12;EUR\n\nday;"sum\n(EUR)";text;to\nMon;1,50;a;b\n\nMon;1,50;a;b'
  expect((await load(map, content, "--number-rows", "--create")).exitCode).toBe(0)
  expect((await load(map, content)).errors).toContain("--number-rows")
  expect((await load(map, "day\n1\n1", "--key", "day")).errors).toContain("--number-rows")
  expect((await load(map, "day\nTue", "--number-rows")).errors).toContain("add --first-number")
  expect((await load(map, "", "--number-rows", "--key", "day")).errors).toContain("contradict")
  expect((await load(map, "", "--first-number", "3")).errors).toContain("needs --number-rows")
  await load(map, '{"key":1,"value":2}', "--number-rows", "--first-number", "3")
  const row = { day: "Mon", "sum\n(EUR)": 1.5, text: "a", to: "b" }
  expect(await on(map.entries())).toEqual([
    [1, row],
    [2, row],
    [3, { key: 1, value: 2 }]
  ])
})

it("takes no title for the header of numbered rows", async () => {
  const { declare, loaded } = loading()
  const map = mapOf(S.Struct({ a: S.optionalKey(S.Int), b: S.optionalKey(S.Int) }))
  await declare(map, "", {})
  expect(await loaded(map, "Report\na,b\n5,6", "--number-rows")).toEqual([["1", { a: 5, b: 6 }]])
})

it("takes paths into JSON Lines, and reads MongoDB's types", async () => {
  const { declare, loaded } = loading()
  const items = S.Array(S.Struct({ count: S.BigInt }))
  const map = mapOf(
    S.Struct({ at: S.NullOr(S.Date), to: S.Struct({ city: S.String, zip: S.String }), items, x: S.Int })
  )
  await declare(map, "", { at: null, to: { city: "", zip: "" }, items: [], x: 0 })
  const line = {
    _id: { $oid: "c1" },
    at: { $date: { $numberLong: "-1000" } },
    to: { city: "Lyon", "line.2": "back" },
    "v1.0": { zip: "69", n: { $numberInt: "7" } },
    items: [{ qty: { $numberLong: "9007199254740993" }, old: 1 }]
  }
  const renames = ["v1.0.zip=to.zip", "v1.0.n=x", "items.qty=items.count"].flatMap((each) => ["--rename", each])
  const flags = ["--key", "_id.$oid", "--ignore", "to.line.2,items.old", ...renames]
  expect(await loaded(map, JSON.stringify(line), ...flags)).toEqual([
    ["c1", { at: new Date(-1000), to: { city: "Lyon", zip: "69" }, items: [{ count: 9007199254740993n }], x: 7 }]
  ])
  const any = DMap.make("any", { key: S.String, value: S.Json })
  const flat = '{"a.b":"k","a":{"b":1,"c":2,"d":3}}'
  expect(await loaded(any, flat, "--create", "--key", "a.b", "--rename", "a.c=c")).toEqual([
    ["k", { a: { b: 1, d: 3 }, c: 2 }]
  ])
})
