/** Checks every state of small models of tree locks (`support/LockModels.ts`). `npm run model` has larger ones. */
import { assert, describe, it } from "vitest"
import * as LockModels from "../../support/LockModels.ts"
import * as ModelChecker from "../../support/internal/ModelChecker.ts"

describe("LockModels", () => {
  for (const { models, name } of LockModels.short()) {
    it(name, () => {
      let states = 0
      for (const model of models) {
        const checked = ModelChecker.check(model)
        states += checked.states
        if (checked.violation !== undefined) assert.fail(ModelChecker.render(model.name, checked.violation))
        assert.isTrue(checked.complete, model.name)
        assert.isAbove(checked.ends, 0, model.name)
      }
      console.log(`${name}: ${models.length} models, ${states} states`)
    })
  }
})
