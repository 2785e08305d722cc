/** The objects that `ReplicatedThread.test.ts` and its thread share. */
import { Schema } from "effect"
import * as Objects from "../../src/Objects.ts"
import * as Replicated from "../../src/Replicated.ts"

export class Taken extends Schema.TaggedError<Taken>()("Taken", { name: Schema.String }) {}

const names = Replicated.define({
  state: Schema.ReadonlyMap(Schema.String, Schema.Date),
  initial: new Map(),
  commands: { claim: { payload: Schema.String, error: Taken }, endThread: {} },
  apply: {
    claim: (self, name) => {
      if (self.state.has(name)) self.fail(new Taken({ name }))
      self.state = new Map([...self.state, [name, new Date(0)]])
    },
    endThread: () => process.exit(7)
  }
})

export const objects = { names, visits: Objects.counter }
