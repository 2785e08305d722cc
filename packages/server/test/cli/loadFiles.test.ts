/** How `weft load` reads files: their dialects, their columns, and what it says of bad ones. */
import { Duration, Option, Schema } from "effect"
import { describe, expect, it } from "vitest"
import { DMap } from "@weft/domain"
import { aMember, loading, members } from "../support/loading.ts"

const header = "id,name,zip,balance,isActive,joined,note"
const rows = [
  "7,Ines Vogt,04109,2500.25,true,2023-05-30,",
  '8,"Çelik, Ömer",20095,-1.5,false,2024-02-09,"Calls it ""home"""',
  '9,Noé Petit,75001,3,true,2022-11-21,"Floor 2; left\nRing once"'
]
const clean = [header, ...rows, ""].join("\n")
const expected = [
  [7, { name: "Ines Vogt", zip: "04109", balance: 2500.25, isActive: true, joined: new Date("2023-05-30") }],
  [
    8,
    {
      name: "Çelik, Ömer",
      zip: "20095",
      balance: -1.5,
      isActive: false,
      joined: new Date("2024-02-09"),
      note: 'Calls it "home"'
    }
  ],
  [
    9,
    {
      name: "Noé Petit",
      zip: "75001",
      balance: 3,
      isActive: true,
      joined: new Date("2022-11-21"),
      note: "Floor 2; left\nRing once"
    }
  ]
] as const
const german = [
  header.replaceAll(",", ";"),
  "7;Ines Vogt;04109;2.500,25;TRUE;30.05.2023;",
  '8;Çelik, Ömer;20095;-1,5;FALSE;09.02.2024;"Calls it ""home"""',
  '9;Noé Petit;75001;3;TRUE;21.11.2022;"Floor 2; left\nRing once"'
]
const jsonLines = expected.map(([id, value]) => JSON.stringify({ id, ...value }).replace("T00:00:00.000Z", ""))
const byId = ["--key", "id"]

const withMembers = async () => {
  const store = loading()
  await store.declare(members, 0, aMember)
  return store
}

const texts = DMap.make("texts", {
  key: Schema.String,
  value: Schema.Struct({ a: Schema.String, b: Schema.optional(Schema.String) })
})

const withTexts = async () => {
  const store = loading()
  await store.declare(texts, "", { a: "" })
  return store
}

it.each(
  Object.entries({
    "a clean file": clean,
    "empty rows": [header, rows[0], "", "  ", rows[1], ",,,,,,", rows[2], ",,,,,,", "", ""].join("\n"),
    "another letter case in the header": clean.replace(header, "ID,Name ,ZIP,Balance,Is Active,Joined,NOTE"),
    "a title": `Members, "all" of them,,,,,\n\n${clean}`,
    "a German spreadsheet": `\uFEFF${german.join("\r\n")}\r\n`,
    "line ends within the header": clean.replace("id,", '"id\r\n",').replace("isActive", ' "Is\nActive" '),
    "CRLF in some rows": `${header}\n${rows.join("\r\n")}\r\n`,
    "a space after the last quote": `${clean.trim()} `,
    "sep=;": `sep=;\n${german.join("\n")}`,
    tabs: german.join("\r").replaceAll(/;(?! )/g, "\t"),
    "spaces after commas": clean.replaceAll(/,(?! )/g, ", "),
    "quotes around an empty cell": clean.replace("id,", '"id",').replace("30,\n", '30,""\n'),
    "a delimiter after each row": [header, ...rows.map((row) => `${row},`)].join("\n"),
    "joined files": [header, rows[0], header, rows[1], rows[2]].join("\n"),
    "JSON Lines": `\uFEFF${jsonLines.join("\r\n\r\n")}`
  })
)("reads %s", async (_, content) => {
  const { loaded } = await withMembers()
  expect(await loaded(members, content, ...byId)).toEqual(expected)
})

describe("what is ambiguous", () => {
  it("is refused with the option that settles it", async () => {
    const { loaded, refused } = await withMembers()
    const dates = clean.replace("2024-02-09", "09/02/2024")
    expect(await refused(members, dates, ...byId)).toMatch(/^Line 3, column joined: "09\/02\/2024" .*--date-order dmy/)
    expect(await refused(members, `${german[0]}\n1;a;b;1.234;true;2024-01-01;`, ...byId)).toContain("--decimal comma")
    expect(await refused(members, `${header}\n1,a,b,1,true,2024-01-01 10:00,`, ...byId)).toContain("--time-zone")
    expect(await loaded(members, dates, ...byId, "--date-order", "dmy")).toEqual(expected)
  })

  it("is settled by a cell at the end of a long file", async () => {
    const { loaded } = await withMembers()
    const early = Array.from({ length: 300 }, (_, i) => `${i},a,b,1.234,true,03/04/2025,${"x".repeat(500)}`)
    const entries = await loaded(members, [header, ...early, '300,a,b,"0,5",true,13/04/2025,'].join("\n"), ...byId)
    expect(entries).toHaveLength(301)
    expect(entries[0]![1]).toMatchObject({ balance: 1234, joined: new Date("2025-04-03") })
  })
})

describe("problems", () => {
  it("have their physical line, their column and their cause", async () => {
    const { load, refused } = await withMembers()
    const bad = ["10,a,b,n/a,true,2024-01-01,", "11,a,b,1,true,2025-02-30,", "9007199254740993,a,b,1,true,2024-01-01,"]
    const content = `Title\n${clean}${[...bad, rows[0], "12,a", ",a,b,1,true,2024-01-01,"].join("\n")}`.replaceAll(
      "\n",
      "\r\n"
    )
    const errors = (await refused(members, content, ...byId)).split("\n")
    expect(errors.slice(0, 6)).toEqual([
      expect.stringMatching(/^Line 7, column balance: "n\/a" is not a number/),
      expect.stringMatching(/^Line 8, column joined: "2025-02-30" /),
      expect.stringMatching(/^Line 9, column id: .*rounded/),
      "Line 10, column id: Line 3 has the key 7, too.",
      "Line 11: The row has 2 cells, but the header has 7.",
      "Line 12, column id: The key is empty."
    ])
    const { printed } = await load(members, content, ...byId, "--json")
    expect(JSON.parse(printed.split("\n")[3]!)).toEqual({ line: 10, column: "id", cause: "Line 3 has the key 7, too" })
  })

  it("are found in JSON Lines, too", async () => {
    const { refused } = await withMembers()
    const changes = [
      ["2023-05-30", "2023-02-30"],
      [":7,", ":9007199254740993,"],
      ["}", ""],
      ['"zip"', '"plz"'],
      [/.*/, "[1]"]
    ] as const
    const errors = await refused(members, changes.map(([a, b]) => jsonLines[0]!.replace(a, b)).join("\n"), ...byId)
    expect(errors).toMatch(
      /^Line 1, column joined: .*\nLine 2, column id: .*rounded.*\nLine 3: .*JSON.*\nLine 4: .*"zip".*\nLine 5: .*no JSON object/
    )
  })

  it("are bounded", async () => {
    const { refused } = await withMembers()
    const errors = await refused(members, `${header}\n${"x,a,b,1,true,2024-01-01,\n".repeat(100)}`, ...byId)
    expect(errors.match(/^Line/gm)).toHaveLength(20)
    expect(errors).toContain("20 or more problems")
  })

  it("include what would move or swallow cells", async () => {
    const { refused } = await withTexts()
    expect(await refused(texts, "key,a,b\n1,x,\n2,Vogt, Ines,")).toMatch(
      /^Line 3: The row has 4 cells, but line 2 has 3/
    )
    expect(await refused(texts, "key,a,b\n1,x,y,z")).toMatch(/^Line 2: The row has 4 cells, but the header names 3/)
    expect(await refused(texts, 'key,a\n,x\n2,"open\n3,x\n')).toMatch(
      /^Line 2, .*\nLine 3, column a: A quote is never closed/
    )
    expect(await refused(texts, 'key,a\n1,"open\n2,"x"\n')).toMatch(/^Line 2, column a: .*quote is not closed/)
    expect(await refused(texts, 'key,a\n1,"x" "y"')).toMatch(
      /^Line 2, column a: A cell goes on after its closing quote/
    )
    expect(await refused(texts, "key,a,b\n1,x\r2,y")).toMatch(/^Line 2: The row has 2 cells/)
    expect(await refused(texts, `key,a\n1,x${",".repeat(30_000)}y`)).toMatch(/^Line 2: The row has 20000 cells or more/)
    expect(await refused(texts, `key,a\n1,"${'""'.repeat(2e6)}"`)).toMatch(
      /^Line 2, column a: .* more than 2000000 quotes/
    )
    expect(await refused(texts, "1,x\nkey,a\n2,y")).toMatch(/^Line 1: This row is above the header/)
    expect(await refused(texts, "1,x\n2,y", "--key", "id")).toMatch(/^Line 1: No line names the columns/)
    expect(await refused(texts, "")).toContain("rows is empty")
  })

  it("include the mask of a secret, and a value that is too deep", async () => {
    const { declare, refused } = loading()
    const notes = DMap.make("notes", { key: Schema.String, value: Schema.Json })
    await declare(notes, "", 0)
    expect(await refused(notes, 'key,pin\na,"{""$weft"":""redacted""}"')).toMatch(/^Line 2, column pin: .*--reveal/)
    expect(await refused(notes, '{"key":"a","pin":{"$weft":"redacted"}}')).toMatch(/^Line 1: .*--reveal/)
    for (const depth of [257, 100_000])
      expect(await refused(notes, `{"key":"a","value":${"[".repeat(depth)}${"]".repeat(depth)}}`)).toMatch(
        /^Line 1.*(deep|depth)/i
      )
  })

  it("include text that is not UTF-8", async () => {
    const { refused } = await withMembers()
    expect(await refused(members, Buffer.from(clean, "latin1"), ...byId)).toContain("is not UTF-8")
    expect(await refused(members, Buffer.from(`\uFEFF${clean}`, "utf16le"), ...byId)).toContain("is not UTF-8")
  })
})

describe("columns", () => {
  it("must have the key and the required fields, each once", async () => {
    const { refused } = await withTexts()
    expect(await refused(texts, "id,a\n1,x")).toContain("Name it with --key")
    expect(await refused(texts, "id,a\n1,x", "--key", "no")).toContain('no column "no" for the key')
    expect(await refused(texts, "key,b\n1,x")).toContain('no column for "a"')
    expect(await refused(texts, "key,a,A\n1,x,y")).toContain('Several columns have the field "a"')
  })

  it("are left out only if they can't be a misspelt field", async () => {
    const { load, loaded, refused } = await withTexts()
    expect(await refused(texts, "key,a,c\n1,x,y")).toContain("--rename COLUMN=FIELD, or --ignore COLUMN")
    await loaded(texts, "key,a,c\n1,x,y", "--ignore", "c")
    expect((await load(texts, "key,a,b,c\n2,x,y,z")).errors).toContain('The column "c" is left out')
    expect(await loaded(texts, "key,a,c\n3,x,y", "--rename", "c=b")).toEqual([
      ["1", { a: "x" }],
      ["2", { a: "x", b: "y" }],
      ["3", { a: "x", b: "y" }]
    ])
  })

  it("fill nested structs, and keys that are tuples or fields", async () => {
    const { declare, loaded, refused } = loading()
    const Address = Schema.Struct({ city: Schema.String, floor: Schema.Int })
    const value = Schema.Struct({ shop: Schema.String, to: Schema.NullOr(Address), tags: Schema.Array(Schema.Int) })
    const orders = DMap.make("orders", { key: Schema.Tuple([Schema.String, Schema.Int]), value })
    await declare(orders, ["", 0], { shop: "", to: null, tags: [] })
    const content = 'n,shop,to.city,to.floor,tags\n1,a,Graz,2,"[1,2]"\n2,a,,,[]'
    expect(await refused(orders, content.replace("z,2", "z,x"), "--key", "shop,n")).toContain(
      "Line 2, column to.floor:"
    )
    expect(await refused(orders, content.replace("\n1", "\nx"), "--key", "shop,n")).toContain("Line 2, column n:")
    expect(await loaded(orders, content, "--key", "shop,n")).toEqual([
      [["a", 1], { shop: "a", to: { city: "Graz", floor: 2 }, tags: [1, 2] }],
      [["a", 2], { shop: "a", to: null, tags: [] }]
    ])
  })

  it("name nested fields in any letter case, and leave out a struct whose inner structs are empty", async () => {
    const { declare, loaded } = loading()
    const to = Schema.Struct({ homeTown: Schema.Struct({ name: Schema.String }) })
    const parcels = DMap.make("parcels", { key: Schema.Int, value: Schema.Struct({ to: Schema.NullOr(to) }) })
    await declare(parcels, 0, { to: null })
    expect(await loaded(parcels, "key,To.Home Town.Name\n1,Graz\n2,")).toEqual([
      [1, { to: { homeTown: { name: "Graz" } } }],
      [2, { to: null }]
    ])
  })

  it("fill a duration from one cell", async () => {
    const { declare, loaded, module } = loading()
    const delays = DMap.make("delays", { key: Schema.Int, value: Schema.Duration })
    await declare(delays, 0, Duration.zero)
    await loaded(delays, "key,delay\n1,90 s")
    const entries = await loaded(delays, "key,value\n2,1h", ...module(delays))
    expect(entries.map(([, delay]) => Duration.toSeconds(delay))).toEqual([90, 3600])
  })

  it("are named on one short line", async () => {
    const { declare, refused } = loading()
    const counts = DMap.make("counts", { key: Schema.String, value: Schema.Record(Schema.String, Schema.Int) })
    await declare(counts, "", {})
    expect(await refused(counts, `{"key":"a","b\\n${"c".repeat(1000)}":"x"}`)).toMatch(
      /^Line 1, column b\\u000ac{57}…: Expected a number/
    )
  })

  it("fill values that are no structs", async () => {
    const { declare, loaded, on, refused } = loading()
    const prices = DMap.make("prices", { key: Schema.String, value: Schema.BigInt })
    await declare(prices, "", 0n)
    expect(await refused(prices, "sku,a,b\nx,1,2", "--key", "sku")).toContain("one column besides the key")
    await loaded(prices, "sku,cents\n007,9007199254740993", "--key", "sku")
    expect(await loaded(prices, '{"key":8,"value":"5"}')).toEqual([
      ["007", 9007199254740993n],
      ["8", 5n]
    ])
    const notes = DMap.make("notes", { key: Schema.String, value: Schema.Json })
    await declare(notes, "", 0)
    await loaded(notes, "key,n,__proto__\na,1,007")
    expect(JSON.stringify(Option.getOrThrow(await on(notes.get("a"))))).toBe('{"n":1,"__proto__":"007"}')
  })

  it("lose the spaces around text that has no quotes, unless that is turned off", async () => {
    const { loaded } = await withTexts()
    await loaded(texts, 'key,a,b\n1, x ," y "')
    await loaded(texts, 'key,a,b\n3, """x"", ""y"", ", ""')
    expect(await loaded(texts, "key,a\n2, x \r\n", "--keep-spaces")).toEqual([
      ["1", { a: "x", b: " y " }],
      ["2", { a: " x " }],
      ["3", { a: '"x", "y", ', b: "" }]
    ])
  })
})

it("reads a quote within a cell as text, and a cell of many lines", async () => {
  const { load, loaded } = await withTexts()
  const long = 'a "line"\n'.repeat(20_000)
  const content = `,key,a\n0,1,5" disk\n1,2,"${long.replaceAll('"', '""')}"\n2,3,""`
  expect((await load(texts, `${content}\n4`)).errors).toMatch(/^Line 20005: /)
  expect((await load(texts, content, "--dry-run")).errors).toContain("A column without a name is left out")
  expect(await loaded(texts, content)).toEqual([
    ["1", { a: '5" disk' }],
    ["2", { a: long }],
    ["3", { a: "" }]
  ])
})

it("keeps the bytes of a quoted cell", async () => {
  const { loaded } = await withTexts()
  expect(await loaded(texts, 'key,a,b\r\n1,"x\r\ny\rz\n", ",y" \r\n2,"""" , ""\r\n')).toEqual([
    ["1", { a: "x\r\ny\rz\n", b: ",y" }],
    ["2", { a: '"', b: "" }]
  ])
})

it("creates a store and a map for any JSON only if it is told to", async () => {
  const { load, weft } = loading()
  const content = '{"id":1,"value":2}\n{"id":2,"value":3,"":4}'
  expect((await load({ name: "any" }, content, ...byId, "--create", "--dry-run")).exitCode).toBe(0)
  expect((await load({ name: "any" }, content, ...byId)).errors).toContain("There is no file")
  await load({ name: "any" }, content, ...byId, "--create")
  expect((await weft("range", "any", "--json")).printed).toBe(
    '{"key":"1","value":{"value":2}}\n{"key":"2","value":{"value":3,"":4}}'
  )
})

it.each<[string, Schema.Codec<any, any>, unknown]>([
  ["value", Schema.Struct({ value: Schema.Json }), { value: 1 }],
  ["key", Schema.Struct({ key: Schema.String, value: Schema.Int }), { key: "b", value: 1 }]
])("reads what `weft range --json` prints of a struct with the field %s", async (_, value, one) => {
  const { loaded, on, weft } = loading()
  const settings = DMap.make("settings", { key: Schema.String, value })
  await on(settings.set("a", one))
  const { printed } = await weft("range", "settings", "--json")
  await on(settings.remove("a"))
  expect(await loaded(settings, printed)).toEqual([["a", one]])
})

it("reads a JSON object whose only field is `value`", async () => {
  const { declare, loaded, refused } = loading()
  const gauges = DMap.make("gauges", { key: Schema.String, value: Schema.Struct({ value: Schema.Int }) })
  await declare(gauges, "", { value: 0 })
  expect(await loaded(gauges, '{"key":"a","value":1}')).toEqual([["a", { value: 1 }]])
  expect(await refused(gauges, '{"key":"b","value":1}', "--ignore", "value")).toContain('no column for "value"')
})

it("reads what `weft query --csv` writes", async () => {
  const { loaded, refused } = await withTexts()
  const content = `key,a,b\n1,"",""\n2,'=1+2,\n3,'tis,`
  expect(await refused(texts, content)).toMatch(/^Line 3, column a: .*--apostrophes remove/)
  expect(await loaded(texts, content, "--apostrophes", "remove")).toEqual([
    ["1", { a: "", b: "" }],
    ["2", { a: "=1+2" }],
    ["3", { a: "'tis" }]
  ])
  expect((await loaded(texts, content, "--apostrophes", "keep", "--overwrite"))[1]).toEqual(["2", { a: "'=1+2" }])
})
