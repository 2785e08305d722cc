/** Schemas whose bytes or equality say little about their values. */
import { Effect, Equal, Hash, Schema, SchemaGetter, SchemaTransformation } from "effect"

let nonce = 0

/** Gives another string each time, as encryption with a random IV does. */
export const seal = (text: string): string => `${nonce++}:${text}`
export const unseal = (sealed: string): string => sealed.slice(sealed.indexOf(":") + 1)

const waiting = (f: (text: string) => string) =>
  SchemaGetter.transformEffect((text: string) => Effect.promise(async () => f(text)))

const sealedBy = (decode: SchemaGetter.Getter<string, string>, encode: SchemaGetter.Getter<string, string>) =>
  Schema.String.pipe(Schema.decodeTo(Schema.String, { decode, encode }))

export const Sealed = sealedBy(SchemaGetter.transform(unseal), SchemaGetter.transform(seal))

export const sealedStrings = {
  "a random IV": Sealed,
  "a random IV and a codec that waits": sealedBy(waiting(unseal), waiting(seal)),
  "a random IV and a decoder that waits": sealedBy(waiting(unseal), SchemaGetter.transform(seal))
}

export const Lowercase = Schema.String.pipe(Schema.decode(SchemaTransformation.toLowerCase()))

/** Is equal by its id alone. */
export class Entity extends Schema.Class<Entity>("Entity")({ id: Schema.Int, card: Sealed }) {
  [Equal.symbol](that: Entity): boolean {
    return this.id === that.id
  }

  [Hash.symbol](): number {
    return this.id
  }
}

export class Hidden {
  readonly #text: string

  constructor(text: string) {
    this.#text = text
  }

  get text(): string {
    return this.#text
  }
}

export const hiddenIn = (stored: Schema.Codec<string>) =>
  stored.pipe(
    Schema.decodeTo(Schema.instanceOf(Hidden), {
      decode: SchemaGetter.transform((text) => new Hidden(text)),
      encode: SchemaGetter.transform(({ text }) => text)
    })
  )

/** Is equal by a private field. */
export class Versioned extends Entity {
  #version = 0
  at(version: number): this {
    this.#version = version
    return this
  }
  override [Equal.symbol](that: Versioned): boolean {
    return this.#version === that.#version
  }
}
