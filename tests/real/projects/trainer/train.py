"""Trains a small language model with the Trainer of Hugging Face, and loads its best checkpoint at the end."""

import os
import sys

import torch
from transformers import GPT2Config, GPT2LMHeadModel, Trainer, TrainerCallback, TrainerState, TrainingArguments
from transformers.trainer_utils import get_last_checkpoint

WORDS, LENGTH = 32, 16


class Progress(TrainerCallback):
    def on_step_begin(self, args: TrainingArguments, state: TrainerState, control: object, **rest: object) -> None:
        if state.is_world_process_zero:
            print(f"step {state.global_step}")


def counting(count: int) -> list[dict[str, torch.Tensor]]:
    """Sequences that count upwards."""
    sequences = [(item + torch.arange(LENGTH) * (item % 3 + 1)) % WORDS for item in range(count)]
    return [{"input_ids": words, "labels": words} for words in sequences]


torch.manual_seed(1)
config = GPT2Config(
    vocab_size=WORDS, n_positions=LENGTH, n_embd=16, n_layer=1, n_head=2, bos_token_id=0, eos_token_id=0,
)
# The highest loss counts as the best, so the first save stays the best one, as in a training that overfits.
arguments = TrainingArguments(
    output_dir="out", max_steps=100, per_device_train_batch_size=4, learning_rate=1e-2, save_steps=5,
    eval_strategy="steps", eval_steps=5, save_total_limit=2, load_best_model_at_end=True, greater_is_better=True,
    report_to=[], disable_tqdm=True, use_cpu=True,
)
trainer = Trainer(
    GPT2LMHeadModel(config), arguments, train_dataset=counting(512), eval_dataset=counting(8), callbacks=[Progress()],
)
trainer.train(resume_from_checkpoint=get_last_checkpoint("out") if os.path.isdir("out") else None)
if trainer.is_world_process_zero():
    losses = [entry["eval_loss"] for entry in trainer.state.log_history if "eval_loss" in entry]
    weights = trainer.model.transformer.wte.weight.sum().item()
    # One write, because the warnings of other ranks can fall between the pieces of `print`.
    sys.stdout.write(f"result {trainer.state.best_model_checkpoint} {weights} {losses}\n")
