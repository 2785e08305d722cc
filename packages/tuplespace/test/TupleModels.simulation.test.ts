/** Checks every state of small models of tuple spaces (`support/TupleModels.ts`). `npm run model` has larger ones. */
import { check, render } from "@weft/domain/test/internal/ModelChecker"
import { assert, describe, it } from "vitest"
import * as TupleModels from "./support/TupleModels.ts"

describe("TupleModels", () => {
  for (const { models, name } of TupleModels.short()) {
    it(name, () => {
      let states = 0
      for (const model of models) {
        const checked = check(model)
        states += checked.states
        if (checked.violation !== undefined) assert.fail(render(model.name, checked.violation))
        assert.isTrue(checked.complete, model.name)
        assert.isAbove(checked.ends, 0, model.name)
      }
      console.log(`${name}: ${models.length} models, ${states} states`)
    })
  }
})
