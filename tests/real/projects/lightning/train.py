"""Fits a line with PyTorch Lightning, which keeps its last checkpoint and the two best ones."""

import os

import lightning
import torch
from lightning.pytorch.callbacks import ModelCheckpoint


class Line(lightning.LightningModule):
    def __init__(self) -> None:
        super().__init__()
        self.layer = torch.nn.Linear(8, 1)

    def training_step(self, batch: list[torch.Tensor]) -> torch.Tensor:
        print(f"step {self.global_step}")
        # The second epoch stays the best one, as in a training that overfits.
        self.log("score", 100.0 if self.current_epoch == 1 else float(self.current_epoch))
        return torch.nn.functional.mse_loss(self.layer(batch[0]), batch[0].sum(1, keepdim=True))

    def configure_optimizers(self) -> torch.optim.Optimizer:
        return torch.optim.Adam(self.parameters(), lr=0.01)


lightning.seed_everything(1, verbose=False)
data = torch.utils.data.DataLoader(torch.utils.data.TensorDataset(torch.randn(80, 8)), batch_size=16, shuffle=True)
saves = ModelCheckpoint("out", monitor="score", mode="max", save_top_k=2, save_last=True)
trainer = lightning.Trainer(
    max_epochs=20, accelerator="cpu", devices=1, logger=False, enable_progress_bar=False, callbacks=[saves],
)
model = Line()
trainer.fit(model, data, ckpt_path="last")
best = Line.load_from_checkpoint(saves.best_model_path)
print("result", os.path.basename(saves.best_model_path), best.layer.weight.tolist(), model.layer.weight.tolist())
