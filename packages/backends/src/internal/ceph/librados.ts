/**
 * Declares the functions of librados, Ceph's C library, and loads it when the first store is opened. Calls go through
 * the package `koffi`.
 *
 * Pointers are bigints. The declarations have no named types: koffi keeps those for the whole process, and a second
 * copy of this module could not declare them again.
 */
import { invalidInput } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"

/** The part of koffi that is used. Its types are declared here and not imported, because the package is optional. */
interface Koffi {
  readonly version: string
  readonly load: (path: string | null) => { readonly func: (declaration: string) => NativeFunction }
  readonly proto: (result: string, parameters: ReadonlyArray<string>) => unknown
  readonly pointer: (type: unknown) => unknown
  readonly register: (callback: (...args: ReadonlyArray<any>) => void, type: unknown) => bigint
  readonly unregister: (callback: bigint) => void
  readonly address: (value: Uint8Array) => bigint
  readonly alloc: (type: string, length: number) => bigint
  readonly free: (pointer: bigint) => void
}

interface NativeFunction {
  (...args: ReadonlyArray<unknown>): any
  /** Runs in a thread of libuv's pool. */
  readonly async: (...args: ReadonlyArray<unknown>) => void
}

const declarations = {
  create: "int rados_create2(void *cluster, const char *type, const char *name, uint64_t flags)",
  set: "int rados_conf_set(void *cluster, const char *option, const char *value)",
  connect: "int rados_connect(void *cluster)",
  shutdown: "void rados_shutdown(void *cluster)",
  monCommand:
    "int rados_mon_command(void *cluster, const char **cmd, size_t count, const char *in, size_t inLength, void *out, void *outLength, void *status, void *statusLength)",
  freeBuffer: "void rados_buffer_free(void *buffer)",
  clusterId: "int rados_cluster_fsid(void *cluster, void *text, size_t length)",
  poolId: "int64_t rados_ioctx_get_id(void *io)",
  poolName: "int rados_ioctx_get_pool_name(void *io, void *name, uint32_t length)",
  openPool: "int rados_ioctx_create(void *cluster, const char *pool, void *io)",
  closePool: "void rados_ioctx_destroy(void *io)",
  setNamespace: "void rados_ioctx_set_namespace(void *io, const char *name)",
  completion: "int rados_aio_create_completion2(void *arg, void *callback, void *completion)",
  result: "int rados_aio_get_return_value(void *completion)",
  release: "void rados_aio_release(void *completion)",
  write: "void *rados_create_write_op(void)",
  freeWrite: "void rados_release_write_op(void *op)",
  createObject: "void rados_write_op_create(void *op, int exclusive, const char *category)",
  compare:
    "void rados_write_op_omap_cmp2(void *op, const char *key, uint8_t operator, void *value, size_t keyLength, size_t valueLength, void *result)",
  compareAttribute:
    "void rados_write_op_cmpxattr(void *op, const char *name, uint8_t operator, void *value, size_t length)",
  setAttribute: "void rados_write_op_setxattr(void *op, const char *name, void *value, size_t length)",
  put: "void rados_write_op_omap_set2(void *op, void *keys, void *values, void *keyLengths, void *valueLengths, size_t count)",
  remove: "void rados_write_op_omap_rm_keys2(void *op, void *keys, void *keyLengths, size_t count)",
  startWrite:
    "int rados_aio_write_op_operate(void *op, void *io, void *completion, const char *object, void *time, int flags)",
  deleteObject: "int rados_aio_remove(void *io, const char *object, void *completion)",
  read: "void *rados_create_read_op(void)",
  freeRead: "void rados_release_read_op(void *op)",
  getAfter:
    "void rados_read_op_omap_get_vals2(void *op, void *after, void *prefix, uint64_t max, void *found, void *more, void *result)",
  getNames:
    "void rados_read_op_omap_get_keys2(void *op, void *after, uint64_t max, void *found, void *more, void *result)",
  getKeys:
    "void rados_read_op_omap_get_vals_by_keys2(void *op, void *keys, size_t count, void *keyLengths, void *found, void *result)",
  startRead: "int rados_aio_read_op_operate(void *op, void *io, void *completion, const char *object, int flags)",
  next: "int rados_omap_get_next2(void *found, void *key, void *value, void *keyLength, void *valueLength)",
  freeFound: "void rados_omap_get_end(void *found)",
  watch:
    "int rados_aio_watch2(void *io, const char *object, void *completion, void *cookie, void *callback, void *failed, uint32_t timeout, void *arg)",
  unwatch: "int rados_aio_unwatch(void *io, uint64_t cookie, void *completion)",
  flushWatches: "int rados_watch_flush(void *cluster)",
  notify:
    "int rados_aio_notify(void *io, const char *object, void *completion, const char *text, int length, uint64_t timeoutMillis, void *reply, void *replyLength)",
  acknowledge:
    "int rados_notify_ack(void *io, const char *object, uint64_t notify, uint64_t cookie, const char *text, int length)"
} as const

export type Librados = Readonly<Record<keyof typeof declarations, NativeFunction>> & {
  readonly koffi: Koffi
  /** Copies from memory of the library to a buffer. */
  readonly copy: (to: Uint8Array, from: bigint, length: number) => void
  /** Types of the library's callbacks, for `koffi.register`. */
  readonly callbacks: { readonly completed: unknown; readonly notified: unknown; readonly failed: unknown }
}

/** Calls a function in a thread of libuv's pool. */
export const inThread = (call: NativeFunction, ...args: ReadonlyArray<unknown>): Promise<number> =>
  new Promise((resolve, reject) =>
    call.async(...args, (error: unknown, result: number) => (error === null ? resolve(result) : reject(error)))
  )

/** Sends a command to a monitor. Resolves to its response, or rejects with its status text and the code as `cause`. */
export const askMonitor = async (
  lib: Librados,
  cluster: bigint,
  command: Readonly<Record<string, unknown>>
): Promise<string> => {
  const text = JSON.stringify({ format: "json", ...command })
  const out = lib.koffi.alloc("uint8_t", 32)
  const copied = Buffer.alloc(32)
  try {
    const outs = [out, out + 8n, out + 16n, out + 24n]
    const code = await inThread(lib.monCommand, cluster, [text], 1, "", 0, ...outs)
    lib.copy(copied, out, 32)
    const [response, status] = [0, 16].map((at) => {
      const part = Buffer.alloc(Number(copied.readBigUInt64LE(at + 8)))
      if (part.length === 0) return ""
      lib.copy(part, copied.readBigUInt64LE(at), part.length)
      lib.freeBuffer(copied.readBigUInt64LE(at))
      return part.toString()
    })
    if (code < 0) throw new Error(`${text}: error ${-code}, ${status}`, { cause: code })
    return response!
  } finally {
    lib.koffi.free(out)
  }
}

/** The library's name. Its interface has been the same since Ceph 14. */
const libraryName = process.platform === "darwin" ? "librados.dylib" : "librados.so.2"

let loaded: Promise<Librados> | undefined

/** Loads koffi and librados once. Rejects with a `StoreError` that names what to install. */
export const load = (): Promise<Librados> =>
  (loaded ??= open().catch((error: unknown) => {
    loaded = undefined
    throw error
  }))

const open = async (): Promise<Librados> => {
  const koffi = await importKoffi()
  // Pointers are `bigint`s since version 3. A wrong guess about native memory would crash the process.
  if (!koffi.version.startsWith("3."))
    throw notInstalled(`version 3 of the package koffi, not ${koffi.version}`, "npm install koffi@3")
  try {
    const library = koffi.load(libraryName)
    const functions = Object.entries(declarations).map(([name, declaration]) => [name, library.func(declaration)])
    const callback = (...parameters: ReadonlyArray<string>) => koffi.pointer(koffi.proto("void", parameters))
    return {
      ...(Object.fromEntries(functions) as Record<keyof typeof declarations, NativeFunction>),
      koffi,
      copy: koffi.load(null).func("void *memcpy(void *to, void *from, size_t length)"),
      callbacks: {
        completed: callback("void *", "void *"),
        notified: callback("void *", "uint64_t", "uint64_t", "uint64_t", "void *", "size_t"),
        failed: callback("void *", "uint64_t", "int")
      }
    }
  } catch (cause) {
    throw notInstalled(`the library ${libraryName}, version 15 or later`, "apt-get install librados2", cause)
  }
}

/**
 * The name is in a variable, so that neither bundlers nor type checks look for the optional package. It has native
 * code, which no bundle can contain.
 */
const koffiName: string = "koffi"

const importKoffi = async (): Promise<Koffi> => {
  try {
    const module = await import(/* webpackIgnore: true */ /* @vite-ignore */ koffiName)
    return module.default
  } catch (cause) {
    throw notInstalled("the package koffi", "npm install koffi@3", cause)
  }
}

const notInstalled = (what: string, how: string, cause?: unknown): StoreError =>
  invalidInput(`The Ceph store needs ${what}. Nothing was opened. Run: ${how}`, { cause })
