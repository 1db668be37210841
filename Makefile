# make demo: train CartPole until solved and evaluate it.  make test: lint, types and the quick tests.  make docs: the manual.
PYTHON ?= python3
# A requirement such as `torch`, `torch==2.13.0` or `torch==2.13.0+cpu`. By default the newest build without CUDA.
TORCH ?=
# Without bytecode caches, each of the tests' many processes would compile its imports.
export PYTHONDONTWRITEBYTECODE :=
VENV := .venv
BIN := $(VENV)/bin
DEMO := runs/demo
TEST_EXTRAS := pettingzoo minigrid
EXTRAS := export keras box2d atari mujoco openspiel pettingzoo minari minigrid cluster federated sumo robotics mlflow wandb
ENVIRONMENT := VENV='$(VENV)' PYTHON='$(PYTHON)' TORCH='$(TORCH)' sh .ci/environment.sh

.PHONY: demo test test-all guarantees test-first-tier test-skipped test-gpu test-quick kernels test-lowest test-jax test-robots capabilities test-windows published durations evidence evidence-learning evidence-cases docs lint extras browser compilers bench clean new-environment

new-environment:
	@$(ENVIRONMENT) create

$(VENV)/.core: $(shell $(ENVIRONMENT) usable || echo new-environment) pyproject.toml setup.py \
  $(wildcard src/slipstream/nets/kernels/c/*)
	@$(BIN)/python -c "import torch" 2>/dev/null || $(ENVIRONMENT) torch
	@echo "Installing Slipstream and its other dependencies, and compiling its kernels"
	@$(ENVIRONMENT) core
	@touch $@

$(VENV)/.dev: $(VENV)/.core
	@echo "Installing what the quick tests need: dev $(TEST_EXTRAS)"
	@$(ENVIRONMENT) extras $(TEST_EXTRAS)
	@touch $@

$(VENV)/.all: $(VENV)/.dev
	@echo "Installing what the other tests need: $(EXTRAS)"
	@$(ENVIRONMENT) extras $(EXTRAS)
	@touch $@

demo: $(VENV)/.core
	@rm -rf $(DEMO)
	$(BIN)/slipstream train CartPole-v1 --run $(DEMO)
	$(BIN)/slipstream eval $(DEMO)
	@echo
	@echo "The run is in $(DEMO). Next:"
	@echo "  $(BIN)/slipstream replay $(DEMO)                          execute it again, bit for bit"
	@echo "  $(BIN)/tensorboard --logdir runs                            its curves"
	@echo "  $(BIN)/slipstream train Acrobot-v1 --update hogwild         another environment, another update rule"

lint: $(VENV)/.dev
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	$(BIN)/mypy
	$(BIN)/mypy --platform darwin --follow-imports skip --cache-dir /dev/null src/slipstream/system
	$(BIN)/lint-imports

# One process more than there are cores, as tests wait, too. Tests that measure time follow, one at a time.
PYTEST := $(BIN)/python -m pytest
PROCESSES := $(shell n=$$(getconf _NPROCESSORS_ONLN 2>/dev/null || echo 1); echo $$((n < 8 ? n + 1 : 8)))
test test-skipped test-all guarantees evidence-cases: export OPENBLAS_NUM_THREADS := 1
test test-skipped test-all guarantees evidence-cases: export OMP_NUM_THREADS := 1

# Lint, types, every quick test that trains nothing, and a few real runs. Tests of extras that are missing are skipped.
test: $(VENV)/.dev
	@$(MAKE) --no-print-directory -j2 lint test-first-tier

test-first-tier:
	$(PYTEST) -n $(PROCESSES) --dist worksteal -m first_tier --durations 5

test-skipped: extras  # the tests that the last `make test` has skipped
	$(PYTEST) -n $(PROCESSES) --dist worksteal -m first_tier --remaining --durations 5 || [ $$? = 5 ]  # 5: there are none

# All other tests of CI: those that train, take seconds or measure time, and the slow ones of guarantees.
LATER := not first_tier and (guarantee or not slow)
guarantees: LATER := guarantee
test-all guarantees: extras
	$(PYTEST) -n $(PROCESSES) --dist worksteal -m "$(LATER) and not quiet" --durations 10
	$(PYTEST) -m "$(LATER) and quiet" $$(grep -rl --include='test_*.py' mark.quiet tests)

test-gpu: $(VENV)/.dev  # the tests of the device; without a GPU they use the simulated one
	$(PYTEST) -m "slow or not slow" tests/workers/device

test-quick: $(VENV)/.dev
	$(BIN)/ruff check .
	OMP_NUM_THREADS=1 $(PYTEST) tests/algos/test_algos.py tests/algos/test_vtrace.py tests/project/test_public.py \
	  tests/nets/kernels/test_kernel_losses.py tests/nets/kernels/test_kernel_networks.py

kernels: $(VENV)/.dev  # after a change to a loss, a network or a kernel
	$(PYTEST) tests/nets/kernels
	$(BIN)/python -c "from slipstream.nets.kernels import definitions; definitions.write()"

docs: $(VENV)/.core  # the manual as a site, in build/site; `mkdocs serve` shows it with its search
	@$(ENVIRONMENT) install -e '.[docs]'
	$(BIN)/python docs/build.py
	NO_MKDOCS_2_WARNING=1 $(BIN)/mkdocs build

durations: $(VENV)/.dev  # records the seconds of the tests that have last run, for the budget of CI
	$(BIN)/python tests/support/durations.py --record

evidence: evidence-learning evidence-cases  # all that CI leaves out

# Some cases train for two minutes on a fast CPU, so the usual guard against a hang would fail them on a slow one.
evidence-learning evidence-cases: export PYTEST_TIMEOUT := 1200

evidence-learning: $(VENV)/.all
	$(BIN)/mypy --platform darwin --cache-dir .mypy_cache/darwin
	$(PYTEST) -m "slow or not slow" benchmarks/learning

evidence-cases: extras  # SHARD=2/4 runs the second of four parts
	$(PYTEST) -n $(PROCESSES) --dist worksteal -m "slow and not guarantee and not quiet" --durations 10
	$(PYTEST) -m "slow and not guarantee and quiet" || [ $$? = 5 ]  # 5: this shard has no such test

extras: $(VENV)/.all browser compilers  # everything that any test needs

browser:  # for the tests that open a page in one; without it they are skipped
	@command -v chromium >/dev/null || command -v google-chrome >/dev/null || \
	[ "$$(id -u)" != 0 ] || ! command -v apt-get >/dev/null || { \
	echo "Installing Chromium with apt-get, for the tests of the report page"; \
	timeout 300 sh -c 'apt-get update -qq && apt-get install -y -qq --no-install-recommends chromium' >/dev/null 2>&1 || \
	echo "Chromium could not be installed; those tests are skipped"; }

compilers:  # for the tests of the C export; without them those are skipped
	@{ command -v clang && command -v x86_64-w64-mingw32-gcc; } >/dev/null || \
	[ "$$(id -u)" != 0 ] || ! command -v apt-get >/dev/null || { \
	echo "Installing Clang and MinGW with apt-get, for the tests of the C export"; \
	timeout 300 sh -c 'apt-get update -qq && apt-get install -y -qq --no-install-recommends clang gcc-mingw-w64-x86-64-win32' >/dev/null 2>&1 || \
	echo "They could not be installed; those tests are skipped"; }

# The lowest versions that pyproject.toml allows, in an environment of their own (about 6 GB: torch 2.4 brings CUDA).
# The second group of extras needs a newer Gymnasium and Ray than the first, so it is installed and tested afterwards.
LOWEST := .venv-lowest
LOWEST_INSTALL := $(LOWEST)/bin/uv pip install -q --python $(LOWEST)/bin/python
LOWEST_EXTRAS := classic,video,export,notebook,search,atari,mujoco,openspiel,pettingzoo,minari,minigrid,mlflow,wandb,cluster
LOWEST_PYTEST := OMP_NUM_THREADS=1 $(LOWEST)/bin/python -m pytest -n 2 --dist worksteal
test-lowest:
	rm -rf $(LOWEST) && $(PYTHON) -m venv $(LOWEST) && $(LOWEST)/bin/pip install -q --disable-pip-version-check uv
	$(LOWEST_INSTALL) --resolution lowest-direct -e '.[$(LOWEST_EXTRAS)]'
	$(LOWEST_INSTALL) pytest pytest-timeout pytest-xdist hypothesis 'opencv-python-headless<4.12'
	$(LOWEST_PYTEST) $$(grep -v '^#' tests/lowest.txt)
	$(LOWEST_INSTALL) --resolution lowest-direct -e '.[$(LOWEST_EXTRAS),robotics,federated]'
	$(LOWEST_PYTEST) -m "slow or not slow" tests/tools/test_federated.py tests/envs/test_robot_arms.py

# In an environment of its own, as gymnax needs an older Gymnasium. It also has environments of tuples of agents, and `gym`.
JAX := .venv-jax
$(JAX)/.installed: $(VENV)/.core
	test -x $(JAX)/bin/python || $(PYTHON) -m venv $(JAX)
	VENV='$(JAX)' TORCH='$(TORCH)' sh .ci/environment.sh torch
	UV_FIND_LINKS="$${UV_FIND_LINKS-$$PIP_FIND_LINKS}" $(BIN)/uv pip install -q --python $(JAX)/bin/python \
	  -e '.[jax,playground,brax,video,export]' pytest pytest-timeout hypothesis lbforaging rware highway-env gym shimmy vmas
	@$(BIN)/uv pip install -q --python $(JAX)/bin/python --no-deps pufferlib 2>/dev/null || \
	  echo "PufferLib could not be built, as its build downloads raylib; its tests are skipped"
	@touch $@

test-jax: $(JAX)/.installed
	$(JAX)/bin/python -m pytest tests/envs/test_jax_envs.py tests/envs/test_batched_libraries.py \
	  tests/envs/test_tuple_agents.py tests/envs/test_foreign_conventions.py
	$(JAX)/bin/python -m pytest tests/envs/test_batched_libraries.py -m slow -k dataclass
	$(JAX)/bin/python -m pytest tests/envs/test_abilities.py -k JAX
	$(JAX)/bin/python -m pytest tests/migrations -m "slow or not slow" -k "gymnax or smax or hanabi"

# mjlab needs another MuJoCo than Brax does.
ROBOTS := .venv-robots
test-robots: $(VENV)/.core
	test -x $(ROBOTS)/bin/python || $(PYTHON) -m venv $(ROBOTS)
	VENV='$(ROBOTS)' TORCH='$(TORCH)' sh .ci/environment.sh torch
	UV_FIND_LINKS="$${UV_FIND_LINKS-$$PIP_FIND_LINKS}" $(BIN)/uv pip install -q --python $(ROBOTS)/bin/python \
	  -e . mjlab mani-skill pytest pytest-timeout hypothesis
	$(ROBOTS)/bin/python -m pytest tests/envs/test_robot_libraries.py

capabilities: $(VENV)/.all $(JAX)/.installed  # a small task for each; fails if one is learned worse than recorded
	$(BIN)/python -m benchmarks.learning.capabilities --only arm traffic hierarchy exploration federated
	$(JAX)/bin/python -m benchmarks.learning.capabilities --only smax

# The environment of benchmarks/learning/published, whose packages pin other versions than the tests need.
PUBLISHED := .venv-published
PUBLISHED_INSTALL := UV_FIND_LINKS="$${UV_FIND_LINKS-$$PIP_FIND_LINKS}" $(BIN)/uv pip install -q --python $(PUBLISHED)/bin/python
published: $(VENV)/.core
	test -x $(PUBLISHED)/bin/python || $(PYTHON) -m venv $(PUBLISHED)
	VENV='$(PUBLISHED)' TORCH='$(TORCH)' sh .ci/environment.sh torch
	$(PUBLISHED_INSTALL) -e '.[bench,mujoco,video,search]' jax flax chex scipy pandas matplotlib h5py seaborn pygame tqdm decorator python-dotenv imageio-ffmpeg \
	  pybullet scikit-learn simplejson numba tensorboard wandb pettingzoo
	$(PUBLISHED_INSTALL) --no-deps -r benchmarks/learning/published/requirements.txt

test-windows: $(VENV)/.core  # under Wine
	sh .ci/wine.sh

bench: $(VENV)/.all
	@$(ENVIRONMENT) install -e '.[bench]'
	$(BIN)/python -m benchmarks.versus.cartpole

clean:
	rm -rf $(VENV) .venv-ci $(LOWEST) $(JAX) $(ROBOTS) $(PUBLISHED) .venv-windows build *.egg-info src/*.egg-info
