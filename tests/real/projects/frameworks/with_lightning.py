"""Trains a small network with PyTorch Lightning, which starts the second process of each node itself."""

import os

import lightning
import torch
from common import SETTINGS, WORDS, Samples, end_step
from lightning.pytorch.callbacks import ModelCheckpoint


class Letters(lightning.LightningModule):
    def __init__(self) -> None:
        super().__init__()
        self.table = torch.nn.Embedding(WORDS, WORDS)

    def training_step(self, words: torch.Tensor) -> torch.Tensor:
        end_step(self.global_rank, self.global_step + 1)
        return torch.nn.functional.cross_entropy(self.table(words[:, 0]), words[:, 1])

    def configure_optimizers(self) -> torch.optim.Optimizer:
        return torch.optim.Adam(self.parameters())


trainer = lightning.Trainer(
    max_steps=SETTINGS["steps"], accelerator="cpu", strategy="ddp", devices=2, num_nodes=int(os.environ["NNODES"]),
    logger=False, enable_progress_bar=False, enable_model_summary=False,
    callbacks=[ModelCheckpoint("out", every_n_train_steps=SETTINGS["save_every"])],
)
trainer.fit(Letters(), torch.utils.data.DataLoader(Samples(), num_workers=2, collate_fn=torch.tensor))
