/* Every kernel, compiled once for each instruction set.
 *
 * All give the same bits on every CPU. Each sum has one order, whatever the vector width; a fused multiply-add is
 * always written as one (the build turns contraction off); and exp, log and tanh are our own.
 */
#include "vector.h"
#include "elementary.h"
#include "matrix.h"
#include "product.h"
#include "activations.h"
#include "layers.h"
#include "lstm.h"
#include "gru.h"
#include "tables.h"
#include "convolution.h"
#include "random.h"
#include "distributions.h"
#include "returns.h"
#include "policy_losses.h"
#include "critic_losses.h"
#include "optimizers.h"
#include "muon.h"
#include "store.h"
#include "shards.h"
#include "rollouts.h"
#include "small_policy.h"
#include "skip_mlp.h"
#include "imagination.h"

#define ENTRY(name) {#name, name##_declaration, name##_entry}

const Kernel TABLE[] = {
    ENTRY(dot), ENTRY(standardize), ENTRY(stretch),
    ENTRY(assign), ENTRY(sum_rows), ENTRY(take), ENTRY(take_flags), ENTRY(orthonormalize), ENTRY(product),
    ENTRY(activate), ENTRY(activate_backward), ENTRY(layers_forward), ENTRY(layers_backward),
    ENTRY(lstm_forward), ENTRY(lstm_backward), ENTRY(gru_forward), ENTRY(gru_backward),
    ENTRY(mark_padding), ENTRY(pack_rows), ENTRY(rows_forward), ENTRY(rows_backward), ENTRY(pool_rows),
    ENTRY(pool_backward), ENTRY(unpack_rows), ENTRY(unpack_backward),
    ENTRY(compare_pixels), ENTRY(select_windows), ENTRY(gather_pixels), ENTRY(gather_windows), ENTRY(scatter_windows),
    ENTRY(gather_maps), ENTRY(scatter_maps),
    ENTRY(normal), ENTRY(uniform),
    ENTRY(sample), ENTRY(evaluate), ENTRY(evaluate_backward), ENTRY(squash), ENTRY(squash_backward),
    ENTRY(penalize_saturation),
    ENTRY(vtrace), ENTRY(policy_loss), ENTRY(td_loss), ENTRY(quantile_loss), ENTRY(actor_loss),
    ENTRY(temperature),
    ENTRY(adam), ENTRY(rmsprop), ENTRY(sgd), ENTRY(polyak), ENTRY(any_nonzero),
    ENTRY(muon_direction), ENTRY(muon),
    ENTRY(pull), ENTRY(commit), ENTRY(meet),
    ENTRY(signal_update), ENTRY(signal_end), ENTRY(await_update), ENTRY(sum_shards),
    ENTRY(load_step), ENTRY(store_step), ENTRY(store_flags), ENTRY(store_choices), ENTRY(store_rewards),
    ENTRY(add_rewards), ENTRY(small_policy),
    ENTRY(skip_forward), ENTRY(skip_backward), ENTRY(imagine), ENTRY(imagine_backward),
    {NULL, NULL, NULL},
};
