/**
 * Prisma's real client for one table, with the settings that `prisma generate` would write. That command has over a hundred
 * dependencies, and downloads programs when it is installed.
 */
import type { PrismaPg } from "@prisma/adapter-pg"
import { getPrismaClient, type ITXClientDenyList } from "@prisma/client/runtime/client"

export type PrismaTransaction = Omit<PrismaClient, ITXClientDenyList>

/** A part of the generated type. */
export interface PrismaClient {
  readonly users: { create(args: { data: { name: string } }): Promise<unknown> }
  $disconnect(): Promise<void>
  $executeRawUnsafe(sql: string, ...values: Array<unknown>): Promise<number>
  $queryRawUnsafe<T = unknown>(sql: string, ...values: Array<unknown>): Promise<T>
  $queryRaw<T = unknown>(sql: TemplateStringsArray, ...values: Array<unknown>): Promise<T>
  $transaction<P extends Array<Promise<unknown>>>(all: [...P]): Promise<unknown>
  $transaction<R>(
    body: (tx: PrismaTransaction) => Promise<R>,
    options?: { maxWait?: number; timeout?: number }
  ): Promise<R>
}

/** The types of Node lack it. */
declare const WebAssembly: { readonly Module: new (bytes: Uint8Array) => object }

const compiler = "@prisma/client/runtime/query_compiler_fast_bg.postgresql"

const Client = getPrismaClient({
  previewFeatures: [],
  clientVersion: "7.10.1",
  engineVersion: "",
  activeProvider: "postgresql",
  inlineSchema: 'datasource db {\n provider = "postgresql"\n}\nmodel users {\n name String @id\n}',
  runtimeDataModel: {
    models: { users: { fields: [{ name: "name", kind: "scalar", type: "String" }], dbName: null } as never },
    enums: {},
    types: {}
  },
  // An empty graph: values are then part of the cached plans.
  parameterizationSchema: { strings: [], graph: "AAAA" },
  compilerWasm: {
    getRuntime: () => import(`${compiler}.mjs`),
    getQueryCompilerWasmModule: async () => {
      const { wasm } = await import(`${compiler}.wasm-base64.mjs`)
      return new WebAssembly.Module(Buffer.from(wasm, "base64"))
    },
    importName: "./query_compiler_fast_bg.js"
  }
})

// As in the generated file.
export const makePrismaClient = (adapter: PrismaPg) => new Client({ adapter }) as unknown as PrismaClient
