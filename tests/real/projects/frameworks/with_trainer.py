"""Trains a small network with the Trainer of Hugging Face, under torchrun."""

import os

import torch
from common import SETTINGS, WORDS, Samples, end_step
from transformers import Trainer, TrainerCallback, TrainerState, TrainingArguments
from transformers.trainer_utils import get_last_checkpoint


class Letters(torch.nn.Module):
    def __init__(self) -> None:
        super().__init__()
        self.table = torch.nn.Embedding(WORDS, WORDS)

    def forward(self, words: torch.Tensor) -> dict[str, torch.Tensor]:
        return {"loss": torch.nn.functional.cross_entropy(self.table(words[:, 0]), words[:, 1])}


class Progress(TrainerCallback):
    def on_step_end(self, args: TrainingArguments, state: TrainerState, control: object, **rest: object) -> None:
        end_step(args.process_index, state.global_step)


arguments = TrainingArguments(
    output_dir="out", max_steps=SETTINGS["steps"], per_device_train_batch_size=1, save_steps=SETTINGS["save_every"],
    save_total_limit=2, logging_steps=1, report_to=["tensorboard"] if SETTINGS["tensorboard"] else [],
    dataloader_num_workers=2, remove_unused_columns=False, disable_tqdm=True, use_cpu=True, ddp_backend="gloo",
)
trainer = Trainer(
    Letters(), arguments, lambda batch: {"words": torch.tensor(batch)}, Samples(), callbacks=[Progress()],
)
trainer.train(resume_from_checkpoint=get_last_checkpoint("out") if os.path.isdir("out") else None)
